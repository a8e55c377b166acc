// Starting, awaiting and stopping the processes of a test.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

export const ROOT = resolve(import.meta.dirname, "../../..");
export const ORDO = process.env.ORDO_TEST_PROGRAM ?? join(ROOT, "target/debug/ordo");

/** Only ends a test that hangs: no result depends on it. */
export const HANG_MS = 180_000;

/** Polls until `condition` returns a true value, and returns that. An exception counts as "not yet". */
export async function until(what, condition) {
  const deadline = Date.now() + HANG_MS;
  for (let cause; ; await sleep(200)) {
    try {
      const value = await condition();
      if (value) return value;
    } catch (error) {
      cause = error;
    }
    if (Date.now() > deadline) throw new Error(`gave up waiting for ${what}`, { cause });
  }
}

/** Listens on the first free port of `first`, `first + step` and so on. */
async function listenFrom(first, step) {
  for (let port = first; ; port += step) {
    const server = createServer((socket) => socket.destroy()).listen(port, "127.0.0.1");
    try {
      await once(server, "listening");
      return server;
    } catch (error) {
      if (error.code !== "EADDRINUSE") throw error;
    }
  }
}

// Below the range from which the system assigns ports to outgoing connections, and apart from the tests that run
// beside these: see docs/internals/testing.md. Each test file reserves 500 ports by listening on the first.
let nextPort = (await listenFrom(10_000, 500)).unref().address().port + 1;

/** A loopback address that nothing listens on. */
export async function freeAddress() {
  const server = await listenFrom(nextPort++, 1);
  const { port } = server.address();
  nextPort = Math.max(nextPort, port + 1);
  await once(server.close(), "close");
  return `127.0.0.1:${port}`;
}

/** A temporary directory, and the processes that run in it. They see none of the user's Ordo settings. */
export class Workspace {
  directory = mkdtempSync(join(tmpdir(), "ordo-web-"));
  #children = new Set();
  #environment = {
    ...Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("ORDO_"))),
    XDG_CONFIG_HOME: this.directory,
    XDG_DATA_HOME: this.directory,
    XDG_STATE_HOME: this.directory,
  };

  path(name) {
    return join(this.directory, name);
  }

  write(name, contents) {
    writeFileSync(this.path(name), contents);
    return this.path(name);
  }

  /** What the process of that name has printed so far. */
  log(name) {
    return readFileSync(this.path(`${name}.log`), "utf8");
  }

  /** Starts a process that runs until it is killed. */
  start(name, program, args, environment = {}) {
    const log = openSync(this.path(`${name}.log`), "a");
    const env = { ...this.#environment, ...environment };
    const child = spawn(program, args, { cwd: this.directory, env, stdio: ["ignore", log, log] });
    closeSync(log);
    this.#children.add(child);
    child.on("exit", () => this.#children.delete(child));
    return child;
  }

  /** Runs a process to its end, whatever its exit status. */
  run(program, args, { input = "", environment = {} } = {}) {
    const options = { cwd: this.directory, env: { ...this.#environment, ...environment }, maxBuffer: 1 << 28 };
    return new Promise((done, fail) => {
      const child = execFile(program, args, options, (error, stdout, stderr) => {
        if (error && typeof error.code !== "number") fail(error);
        else done({ status: error?.code ?? 0, stdout, stderr });
      });
      // A process need not read its input.
      child.stdin.on("error", () => {}).end(input);
    });
  }

  async kill(child) {
    if (!this.#children.has(child)) return;
    child.kill("SIGKILL");
    await once(child, "exit");
  }

  async close() {
    await Promise.all([...this.#children].map((child) => this.kill(child)));
    rmSync(this.directory, { recursive: true, force: true, maxRetries: 3 });
  }
}
