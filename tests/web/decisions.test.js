// What an operator decides by: a message's final outcome, the exact reasons of a group, and previews that have aged.
//
// The tests run in order, on one node.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { Api, problem } from "./support/api.js";
import { launch, markup, User } from "./support/browser.js";
import { startDev } from "./support/dev.js";
import { ORDO, until, Workspace } from "./support/processes.js";

const workspace = new Workspace();
const of = { interface: "lab" };
let browser, user, api, environment;

const create = () => api.post("interfaces", { name: "lab", settings: { indexed_headers: ["MSH-10"] } });
const row = (text) => user.main.getByRole("region", { name: "Dead letters by reason" }).getByRole("row", { name: text });

/** Lets the receiver run a command for each message that waits. */
async function receive(command) {
  const consumer = workspace.start("consumer", ORDO, ["consume", "lab", `--exec=${command}`], environment);
  await until("the receiver", async () => {
    const { destinations, last_sequence } = await api.get("interface", of);
    return destinations[0].checkpoint === last_sequence;
  });
  await workspace.kill(consumer);
}

/** Sends one message for each code, which the receiver rejects with it. The control ids are C1, C2 and so on. */
async function reject(...codes) {
  for (const [index, code] of codes.entries()) {
    await api.send("lab", `error code ${code}`, { "Ordo-Headers": `MSH-10=C${index + 1}` });
  }
  await receive("cat >&2; exit 65");
}

before(async () => {
  const dev = await startDev(workspace, "dev");
  environment = { ORDO_CLUSTER: dev.cluster };
  api = new Api(`http://${dev.web}`);
  browser = await launch();
  user = await User.of(browser, api.url);
  await create();
});

after(async () => {
  await browser?.close();
  await workspace.close();
});

test("a group shows that its reasons differ, and one of them is redriven", async () => {
  await reject(204, 205, 207, 207);
  await user.open("/dead-letters");
  await user.follow("Discard", row(/different reasons/));
  assert.match(await user.text(), /different reasons, such as.*\(4 dead letters\).*error code 207 \(2 dead letters\)/s);
  await user.open("/dead-letters");
  await user.follow("Redrive these", row(/^[^:]*error code 204/));
  assert.match(await user.confirm("Redrive 1 dead letter", "204 is fixed"), /Queued again: 1 message/);
});

test("a search shows that a redriven order was delivered, also when it is opened again", async () => {
  await user.search("C1");
  assert.match(await user.text(), /ready as #5/);
  await receive("true");
  await user.open(user.page.url());
  assert.match(await user.text(), /Delivered\s+delivered as #5/);
  assert.doesNotMatch(await user.text(), /skipped/i);
  await user.follow("lab #1");
  assert.match(await user.text(), /Message #1\s+Delivered.*Outcome: delivered as #5/s);
  const [hit] = (await api.post("messages/search", { text: "C1" })).hits;
  assert.deepEqual([hit.status, hit.outcome.status], ["skipped", "delivered"]);
});

test("previews, pages and API calls from before an interface was created again change nothing", async () => {
  const previews = [];
  for (const query of ["discard?sequence=2&", "redrive?sequence=2&", "discard?", "pause?"]) {
    await user.open(`/actions/${query}interface=lab`);
    previews.push([user.page.url(), await user.main.getByRole("button").first().innerText()]);
  }
  await user.open("/dead-letters");
  await user.main.getByRole("checkbox", { name: "Select lab #2" }).check();
  await user.press("Discard selected");
  previews.push([user.page.url(), "Discard 1 dead letter"]);
  await user.open("/message?interface=lab&sequence=2");
  const link = await user.main.getByRole("link", { name: "Discard", exact: true }).getAttribute("href");
  const { instance } = await api.get("interface", of);
  const { plan_id } = await api.post("dead-letters/discard", { ...of, dry_run: true });

  await api.expect("DELETE", "interface", { query: { ...of, instance, discard: true } });
  await create();
  await reject(1, 2, 3);
  for (const [address, button] of previews) {
    await user.open(address);
    assert.match(await user.confirm(button, "too late"), /deleted and created again/, button);
  }
  assert.equal(await user.open(link), 409);
  const deadLetter = { ...of, sequence: 2, destination: "default", instance };
  for (const [path, json] of [
    ["dead-letters/discard", { ...of, plan_id }],
    ["dead-letter/discard", deadLetter],
    ["dead-letter/redrive", deadLetter],
    ["message/cancel", deadLetter],
    ["interface/update", { ...of, instance, settings: { paused: true } }],
  ]) {
    assert.match(problem(await api.call("POST", path, { json }), 409, "STALE").detail, /deleted and created again/);
  }
  const now = await api.get("interface", of);
  assert.deepEqual([now.dead_letters, now.last_sequence, now.paused], [3, 3, false]);
  await api.post("dead-letter/discard", { ...deadLetter, instance: now.instance });
});

const holdOf = async (name) => (await api.get("interface", { interface: name })).destinations[0].operator_hold;
const destinations = () => user.main.getByRole("region", { name: "Destinations" });

test("a delivery is held, and neither a retry nor a stale page ends a hold", async () => {
  const at = { interface: "rad", destination: "default" };
  const settings = { destinations: [{ name: "default", on_failure: "halt" }] };
  await api.post("interfaces", { name: "rad", first_sequence: 5001, settings });
  await api.send("rad", "a");
  const consumer = workspace.start("rejecting", ORDO, ["consume", "rad", "--exec=exit 65"], environment);
  await until("the refusal", async () => (await api.get("interface", { interface: "rad" })).destinations[0].held);
  await workspace.kill(consumer);

  await user.open("/interface?name=rad");
  await user.follow("Hold delivery");
  await user.main.getByLabel("Your reason").fill("é".repeat(128));
  await user.press("Hold delivery");
  assert.match(await user.text(), /256 bytes; at most 255/);
  assert.match(await user.confirm("Hold delivery", markup("downtime")), /is on hold/);
  await user.open("/message?interface=rad&sequence=5001");
  await user.follow("Retry now");
  assert.match(await user.confirm("Resume", "fixed"), /when its operator hold ends/);
  await user.open("/interface?name=rad");
  assert.match(await user.text(), /\b1 numbered.*On hold since.*downtime.*First sequence\s+5001/s);

  const link = await destinations().getByRole("link", { name: "End hold" }).getAttribute("href");
  await user.open(link);
  await api.post("delivery/end-hold", at);
  await api.post("delivery/hold", { ...at, reason: markup("downtime") });
  assert.match(await user.confirm("End hold", "too late"), /Nothing was changed.*out of date/s);
  const result = user.page.url();
  assert.equal(await user.open(link), 409);
  assert.equal((await holdOf("rad")).reason, markup("downtime"));
  await api.post("delivery/hold", { ...at, reason: "migration" });
  await user.open(result);
  await user.follow("Review the current state");
  assert.match(await user.confirm("End hold", "it is back"), /has ended.*Nothing is sent yet.*migration/s);
  await user.open("/interface?name=rad");
  await user.open(await destinations().getByRole("link", { name: "End hold" }).getAttribute("href"));
  await user.confirm("End hold", "it has moved");
  assert.equal(await holdOf("rad"), null);
});

test("the holds of one problem end together, apart from one that is newer than the preview", async () => {
  for (const name of ["new/a", "new/b"]) await api.post("interfaces", { name, held: true });
  await api.post("delivery/hold", { interface: "rad", reason: "downtime" });
  await api.post("interfaces", { name: "old", settings: { draining: true } });
  await api.post("interface/switch-back", { interface: "old" });
  await user.open("/interfaces");
  assert.match(await user.main.getByRole("row", { name: /^old/ }).innerText(), /Switched back/);
  assert.match(await user.main.getByRole("row", { name: /^rad/ }).innerText(), /starts at #5001.*Put on hold/s);
  await user.open("/");
  assert.equal(await user.main.locator("[data-kind=operator_hold]").count(), 2);
  await user.open("/holds");
  await user.follow("End holds");
  for (const path of ["delivery/end-hold", "delivery/hold"]) await api.post(path, { interface: "new/b" });
  assert.match(await user.confirm("End the hold on 2 interfaces", "the old system has finished"), /Partly done/);
  const holds = await Promise.all(["new/a", "new/b", "rad"].map(holdOf));
  assert.deepEqual(holds.map(Boolean), [false, true, true]);
});

test("a delivered message keeps its failed attempts, and its kept headers when the payload is gone", async () => {
  await api.post("interfaces", { name: "ward", settings: { kept_headers: ["PID-3"], keep_payload_hours: 0 } });
  await api.send("ward", "order", { "Ordo-Headers": "PID-3=P4711" });
  const command = `test -e tried || { touch tried; echo switched off >&2; exit 69; }`;
  const consumer = workspace.start("flaky", ORDO, ["consume", "ward", `--exec=${command}`], environment);
  await until("the delivery", async () => (await api.get("interface", { interface: "ward" })).destinations[0].checkpoint);
  await workspace.kill(consumer);
  await user.open("/message?interface=ward&sequence=1");
  assert.match(await user.text(), /Accepted.*No answer from the receiver.*switched off.*Delivered/s);
  await user.press("Download");
  assert.match(await user.text(), /no longer kept/);
  await user.navigate(() => user.page.goBack());
  await user.press("Reveal contents");
  assert.match(await user.text(), /PID-3\s+P4711.*The payload is no longer kept/s);
});

/** Puts the browser into a time zone until the end of the test. */
async function travel(context, timezoneId) {
  const session = await user.page.context().newCDPSession(user.page);
  await session.send("Emulation.setTimezoneOverride", { timezoneId });
  context.after(() => session.detach());
}

const chooseZone = (name) => user.page.getByRole("group", { name: "Time zone" }).getByRole("button", { name }).click();

test("times are in the browser's zone, also in charts and after a refresh, until UTC is chosen", async (context) => {
  await travel(context, "Asia/Kolkata");
  const clock = (iso, minutes) => new Date(Date.parse(iso) + minutes * 60_000).toISOString().replace("T", " ");
  const assertNewest = async (minutes, zone) => {
    const newest = user.main.locator("time").first();
    const [iso, text] = await newest.evaluate((time) => [time.dateTime, time.textContent]);
    assert.equal(text, `${clock(iso, minutes).slice(0, 19)} ${zone}`);
  };
  await user.open("/");
  const tick = user.main.locator("[data-time=tick]").first();
  const [at, label] = await tick.evaluate((text) => [text.dataset.at, text.textContent]);
  assert.equal(label, clock(at, 330).slice(11, 16));
  assert.deepEqual([...new Set((await user.main.textContent()).match(/UTC[-+:\d]*/g))], ["UTC+5:30"]);

  await user.open("/audit");
  await api.post("interfaces", { name: "later" });
  await user.main.getByRole("link", { name: "later", exact: true }).waitFor();
  await assertNewest(330, "UTC+5:30");
  await chooseZone("UTC");
  await assertNewest(0, "UTC");
  await user.open("/audit");
  await assertNewest(0, "UTC");
  await chooseZone("Local");
  await assertNewest(330, "UTC+5:30");
  const withoutScript = await (await user.page.request.get("/audit")).text();
  assert.match(withoutScript, /\d\d:\d\d:\d\d UTC<\/time>/);
});

test("a typed time names one instant, also when clocks go back or forward", async (context) => {
  await travel(context, "Europe/Berlin");
  await user.open("/messages?interface=ward");
  const from = user.main.getByLabel("From", { exact: true });
  const which = user.main.getByLabel("From occurs twice");
  const submitted = () => from.evaluate(({ form }) => form.checkValidity() && new FormData(form).get("from"));
  await from.fill("2025-03-30T02:30");
  assert.equal(await submitted(), false);
  assert.match(await user.text(), /This time does not exist/);
  await user.check();
  await from.fill("2025-07-01T02:30");
  assert.equal(await submitted(), "2025-07-01T00:30:00.000Z");
  await from.fill("2025-10-26T02:30");
  assert.equal(await submitted(), false);
  await which.selectOption({ label: "First time (UTC+2)" });
  assert.equal(await submitted(), "2025-10-26T00:30:00.000Z");
  await which.selectOption({ label: "Second time (UTC+1)" });
  await user.navigate(() => from.press("Enter"));
  assert.equal(await from.inputValue(), "2025-10-26T02:30");
  assert.equal(await submitted(), "2025-10-26T01:30:00.000Z");
  await chooseZone("UTC");
  assert.equal(await from.inputValue(), "2025-10-26T01:30");
  assert.equal(await submitted(), "2025-10-26T01:30:00.000Z");
  await chooseZone("Local");

  assert.equal(await user.open("/messages?interface=ward&from=2025-10-26T02:30"), 400);
  assert.match(await user.text(), /with its zone/);
});

test("an outage lists its messages, lets the waiting ones fail, and sends those that failed in it", async () => {
  await api.post("interfaces", { name: "night" });
  for (let number = 1; number <= 6; number++) await api.send("night", `order ${number}`);
  workspace.write("status", "77");
  workspace.start("broken", ORDO, ["consume", "night", "--exec=test -e repaired || exit $(cat status)"], environment);
  const untilDeadLetters = (count) =>
    until(`${count} dead letters`, async () => (await api.get("interface", { interface: "night" })).dead_letters === count);
  const outage = (kind) => user.main.locator(`[data-kind="${kind}"]`).filter({ hasText: "night" });
  await user.open("/");
  await user.follow("Show messages", outage("dependency_failing"));
  assert.match(await user.text(), /#1\s+Waits for/);
  await user.follow("Let them fail");
  assert.match(await user.confirm("Bypass the circuit breaker for 1 queue", "really bad"), /Done/);
  await untilDeadLetters(6);

  workspace.write("status", "65");
  for (let number = 7; number <= 16; number++) await api.send("night", `order ${number}`);
  await untilDeadLetters(16);
  workspace.write("repaired", "");
  await user.open("/");
  await user.follow("Retry the failed", outage("dependency_failing"));
  assert.match(await user.confirm("Retry 10 failed messages", "repaired"), /Done/);
  await untilDeadLetters(6);
});
