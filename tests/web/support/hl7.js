// An HL7 sender and a laboratory, over MLLP.

import { once } from "node:events";
import { connect, createServer } from "node:net";

const frame = (message) => `\x0b${message}\x1c\r`;

/** An order with that control id. The patient's id is the control id after a `P`. */
export function order(controlId, { patient = "DOE^JANE", ward = "WARD", test = "CBC^Blood count" } = {}) {
  return [
    `MSH|^~\\&|HIS|${ward}|LIS|LAB|20260105080000||ORM^O01|${controlId}|P|2.5`,
    `PID|1||P${controlId}^^^HIS^MR||${patient}`,
    `ORC|NW|O${controlId}`,
    `OBR|1|O${controlId}||${test}`,
    "",
  ].join("\r");
}

/** Calls `handle` with each message that arrives on the socket. */
function receive(socket, handle) {
  let pending = "";
  socket.setEncoding("utf8").on("data", (data) => {
    const frames = (pending + data).split("\x1c\r");
    pending = frames.pop();
    for (const text of frames) handle(text.slice(1));
  });
}

/** Sends one message, and returns the reply. */
export function send(address, message) {
  const [host, port] = address.split(":");
  return new Promise((done, fail) => {
    const socket = connect(port, host, () => socket.write(frame(message)));
    socket.on("error", fail).on("close", () => fail(new Error("closed without a reply")));
    receive(socket, (reply) => {
      done(reply);
      socket.destroy();
    });
  });
}

/**
 * Starts a laboratory. `received` has the messages in order of arrival. `answers` has the code and the text for control
 * ids that get more than a plain accept, or a list of any number of such replies.
 */
export async function laboratory(address, answers = {}) {
  const [host, port] = address.split(":");
  const received = [];
  const sockets = [];
  const server = createServer((socket) => {
    sockets.push(socket);
    socket.unref().on("error", () => socket.destroy());
    receive(socket, (message) => {
      const controlId = message.split("|")[9];
      received.push(message);
      const answer = answers[controlId] ?? ["AA"];
      for (const [code, ...text] of typeof answer[0] === "string" ? [answer] : answer) {
        const msa = ["MSA", code, controlId, ...text].join("|");
        socket.write(frame(`MSH|^~\\&|LIS|LAB|HIS|WARD|20260105080001||ACK|A${controlId}|P|2.5\r${msa}\r`));
      }
    });
  });
  await once(server.listen({ port, host, backlog: 4096 }).unref(), "listening");
  const stop = () => {
    for (const socket of sockets) socket.destroy();
    return once(server.close(), "close");
  };
  return { received, stop };
}
