// The login link of `ordo web`, in front of a node that requires no roles.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, test } from "node:test";

import { launch, User } from "./support/browser.js";
import { startDev } from "./support/dev.js";
import { ORDO, until, Workspace } from "./support/processes.js";

const workspace = new Workspace();
let browser;

after(async () => {
  await browser?.close();
  await workspace.close();
});

test("only the link with the server's own token logs in, and the token is in no request's address", async () => {
  const dev = await startDev(workspace, "dev");
  workspace.start("web", ORDO, ["--output=json", "web", `--cluster=${dev.cluster}`, "--listen=127.0.0.1:0"]);
  await until("ordo web", () => /^\{.*\}$/m.test(workspace.log("web")));
  const web = JSON.parse(workspace.log("web").match(/^\{.*\}$/m)[0]);
  const token = readFileSync(web.login_token_file, "utf8").trim();
  browser = await launch();
  const user = await User.of(browser, web.url);

  await user.page.goto(`/login#token=${"x".repeat(40)}`, { waitUntil: "commit" });
  await user.page.getByText("the link does not have the current token").waitFor();
  await user.open("/interfaces");
  assert.equal(new URL(user.page.url()).pathname, "/login");

  await user.page.goto(`/login#token=${token}`, { waitUntil: "commit" });
  await user.page.waitForURL(web.url);
  await user.check();
  assert.equal(await user.page.locator("#identity").textContent(), "console");
  assert.ok(user.requested.every((url) => !url.includes(token)));
});
