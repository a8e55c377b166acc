// Takes the manual's pictures of the console, from the cluster that the demo leaves running.

import assert from "node:assert/strict";
import { once } from "node:events";
import { join } from "node:path";

import { launch, User } from "./support/browser.js";
import { ORDO, ROOT, Workspace } from "./support/processes.js";

const workspace = new Workspace();
const browser = await launch();
try {
  // Five minutes of messages fill the charts.
  const demo = workspace.start("demo", ORDO, ["demo", "--keep", "--messages=3600"], { TMPDIR: workspace.directory });
  const [status] = await once(demo, "exit");
  const output = workspace.log("demo");
  assert.equal(status, 0, output);

  const user = await User.of(browser, output.match(/Its console:\s+(\S+)/)[1]);
  const save = async (name) => {
    const path = `docs/screenshots/${name}.png`;
    await user.page.screenshot({ path: join(ROOT, path), caret: "initial" });
    console.log(path);
  };

  assert.equal(await user.open("/"), 200);
  await save("overview");

  const name = output.match(/message list (\S+)/)[1];
  assert.equal(await user.open(`/messages?interface=${name}`), 200);
  await save("messages");

  for (const destination of await user.main.locator("#reprocess").getByRole("checkbox").all()) await destination.check();
  await user.press("Reprocess all matches");
  assert.match(await user.text(), /Your reason/);
  await user.main.getByLabel("Your reason").fill("The mapping of test codes was wrong");
  await save("repair");

  await user.open(`/message?interface=${name}&sequence=1`);
  await user.press("Reveal contents");
  await user.page.evaluate(() => document.documentElement.scrollTo(0, 0));
  await save("message");
} finally {
  const pids = workspace.log("demo").match(/kill ([\d ]+);/)?.[1].split(" ") ?? [];
  for (const pid of pids) process.kill(Number(pid), "SIGKILL");
  await browser.close();
  await workspace.close();
}
