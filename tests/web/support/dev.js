// `ordo dev` on free ports.

import { setTimeout as sleep } from "node:timers/promises";

import { HANG_MS, ORDO } from "./processes.js";

let runs = 0;

/** Starts it in a directory of the workspace. Returns its process and the addresses that it prints when it is ready. */
export async function startDev(workspace, directory) {
  const name = `dev-${++runs}`;
  const addresses = ["listen", "http", "web"].map((flag) => `--${flag}=127.0.0.1:0`);
  const child = workspace.start(name, ORDO, ["--output=json", "dev", `--dir=${directory}`, ...addresses]);
  // The benchmark times this, so it polls more often than `until`.
  for (const deadline = Date.now() + HANG_MS; child.exitCode === null && Date.now() < deadline; await sleep(5)) {
    const line = workspace.log(name).match(/^\{.*\}$/m);
    if (line) return { process: child, ...JSON.parse(line[0]) };
  }
  throw new Error(`ordo dev did not start: ${workspace.log(name)}`);
}
