// A ward's orders go to three laboratories, of which one is down. What the console shows and does is compared with what
// each laboratory has filed.
//
// The tests run in order, on one node.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, before, test } from "node:test";

import { Api } from "./support/api.js";
import { launch, REPEAT, User } from "./support/browser.js";
import { startDev } from "./support/dev.js";
import { laboratory, order, send } from "./support/hl7.js";
import { freeAddress, ORDO, until, Workspace } from "./support/processes.js";

const WARD = "ward/3";
const LONG_NAME = "ward/31/department-of-internal-medicine-and-geriatrics";
const workspace = new Workspace();
const refusals = { chemistry: { C2: ["AR", "no such patient"] }, hematology: { C3: ["AR", "unknown test"] } };
let browser, user, api, environment, listener, chemistry, hematology;

const ids = (lab) => lab.received.map((text) => text.split("|")[9]);
const open = (sequence) => user.open(`/message?interface=${WARD}&sequence=${sequence}`);
const ordo = async (...args) => {
  const { status, stdout, stderr } = await workspace.run(ORDO, args, { environment });
  assert.equal(status, 0, stderr);
  return stdout;
};

function untilPassed(destination, sequence) {
  return until(`${destination} to pass #${sequence}`, async () => {
    const { destinations } = await api.get("interface", { interface: WARD });
    return destinations.find(({ name }) => name === destination).checkpoint >= sequence;
  });
}

before(async () => {
  const dev = await startDev(workspace, "dev");
  environment = { ORDO_CLUSTER: dev.cluster };
  api = new Api(`http://${dev.web}`);
  browser = await launch();
  user = await User.of(browser, api.url);
  const destinations = [{ name: "chemistry", on_failure: "halt" }, { name: "hematology" }, { name: "microbiology" }];
  for (const name of [WARD, LONG_NAME]) {
    await api.post("interfaces", { name, settings: { destinations, breaker_failures: 0 } });
  }
  const addresses = [await freeAddress(), await freeAddress(), await freeAddress()];
  chemistry = await laboratory(addresses[0], refusals.chemistry);
  hematology = await laboratory(addresses[1], refusals.hematology);
  const sends = destinations.map(
    ({ name }, index) => `{ address = "${addresses[index]}", interface = "ward/*", destination = "${name}" }`,
  );
  listener = await freeAddress();
  const http = await freeAddress();
  workspace.write(
    "gateway.toml",
    `cluster = ["${dev.cluster}"]
     http = "${http}"
     listen = [{ address = "${listener}", interface = "${WARD}" }]
     send = [${sends}]`,
  );
  workspace.start("gateway", ORDO, ["gateway", "--config=gateway.toml"]);
  await until("the gateway", async () => (await fetch(`http://${http}/readyz`)).ok);
  for (const id of ["C1", "C2", "C3"]) assert.match(await send(listener, order(id)), /MSA\|AA\|/);
  await untilPassed("hematology", 3);
  await until("the hold", async () => (await api.get("interface", { interface: WARD })).destinations[0].held);
});

after(async () => {
  await browser?.close();
  await workspace.close();
});

test("a phone shows the counts and buttons of the holds, and a laptop every column of the interfaces", async () => {
  await until("the problem", async () => {
    await user.open("/holds");
    return (await user.main.getByRole("link", { name: "Retry all" }).count()) > 0;
  });
  await user.page.setViewportSize({ width: 390, height: 844 });
  const groups = user.main.getByRole("region", { name: "Holds by reason" });
  for (const shown of [groups.getByRole("link", { name: "Skip all" }), groups.locator("td.num")]) {
    const { x, width } = await shown.boundingBox();
    assert.ok(x + width <= 390);
  }
  await user.page.setViewportSize({ width: 1280, height: 800 });
  await user.open("/interfaces");
  const list = user.main.getByRole("region", { name: "Interfaces" });
  assert.equal(await list.evaluate((element) => element.scrollWidth - element.clientWidth), 0);
});

test("an edit reaches the laboratory as it was typed, however often the editor is shown again", async () => {
  delete refusals.chemistry.C2;
  await open(2);
  await user.follow("Edit");
  await user.press("Reveal and edit");
  const [payload, headers] = ["Payload", "Headers"].map((name) => user.main.getByRole("textbox", { name }));
  await payload.fill((await payload.inputValue()).replace("PC2", "P80").replace("JANE", "JA\u202eNE"));
  await headers.fill("ward=3\nbed=12\nno value");
  await user.press("Preview the changes");
  assert.match(await user.text(), /Line 3 of the headers/);
  await headers.fill((await headers.inputValue()).replace("no value", "room=1"));
  await user.press("Preview the changes");
  await user.follow("Back to the editor");
  await user.press("Preview the changes");
  await user.navigate(() => user.page.goBack());
  await user.press("Preview the changes");
  await user.confirm("Edit and retry", "wrong patient");
  await untilPassed("chemistry", 3);
  const edited = order("C2").replace("PC2", "P80").replace("JANE", "JA\u202eNE");
  assert.deepEqual(chemistry.received, [order("C1"), order("C2"), edited, order("C3")]);
});

test("a resend goes to the ticked laboratory, and each delivery is shown with its laboratory", async () => {
  await user.open(`/messages?interface=${WARD}`);
  await user.main.getByRole("checkbox", { name: `Select ${WARD} #1` }).check();
  await user.main.getByRole("checkbox", { name: "hematology" }).check();
  await user.press("Resend selected");
  await user.confirm("Resend 1 message", "lost at the bench");
  await untilPassed("hematology", 4);
  await untilPassed("chemistry", 4);
  assert.deepEqual([ids(chemistry).slice(4), ids(hematology).slice(3)], [[], ["C1"]]);

  await open(1);
  const timeline = await user.main.locator(".timeline").innerText();
  const places = [...timeline.matchAll(/Delivered\s+(\w+)\s*(#\d)/g)].map(([, name, copy]) => `${name} ${copy}`);
  assert.deepEqual(places.toSorted(), ["chemistry #1", "hematology #1", "hematology #4"], timeline);
  assert.match(await user.text(), /Same origin.*#4\s+Delivered/s);
  assert.match(await ordo("message", "show", WARD, "4"), /#4 delivered.*delivered +hematology/s);
  const exported = await (await user.page.request.get(`/messages.csv?interface=${WARD}`)).text();
  assert.match(exported, /"Destinations"\r\n[^\n]*,"hematology"\r\n/);
});

test("an order that was accepted on a retry shows the acceptance", async () => {
  delete refusals.hematology.C3;
  await ordo("dlq", "redrive", WARD, "3", "--destination=hematology");
  await untilPassed("hematology", 5);
  assert.deepEqual(ids(hematology).slice(4), ["C3"]);
  await user.open(`/messages?interface=${WARD}&destination=hematology`);
  assert.match(await user.main.getByRole("row", { name: `Select ${WARD} #3` }).innerText(), /Accepted as #5/);
  await open(3);
  assert.doesNotMatch(await user.main.locator("#details").innerText(), /rejected it/);
});

test("a search runs again when it is reloaded, and finds interfaces too", async () => {
  assert.deepEqual(await user.search("C9"), []);
  await send(listener, order("C9"));
  await user.navigate(() => user.page.reload());
  assert.match(await user.text(), /ward\/3 #6/);
  await user.search("geriatrics");
  await user.follow(LONG_NAME);
});

test("a ward's audit leaves out a ward whose name begins alike", async () => {
  await user.open(`/interface?name=${WARD}`);
  await user.follow("Audit", user.main.locator(".page-head"));
  assert.match(await user.text(), /wrong patient/);
  assert.doesNotMatch(await user.text(), /geriatrics/);
});

test("a redrive asks about a delivered cancellation, repeats it at one laboratory, and runs once", async () => {
  refusals.hematology.K1 = ["AR", "unknown test"];
  for (const id of ["K1", "K2"]) await send(listener, order(id).replace(`P${id}`, "PK"));
  await untilPassed("hematology", 8);
  await untilPassed("chemistry", 8);
  delete refusals.hematology.K1;
  const filed = [chemistry, hematology].map((lab) => lab.received.length);
  const previews = [];
  for (let operator = 0; operator < 2; operator++) {
    await user.open("/dead-letters");
    await user.follow("Redrive");
    previews.push(user.page.url());
  }
  assert.match(await user.text(), /Later messages were already delivered/);
  const results = [];
  for (const preview of previews) {
    await user.open(preview);
    results.push(await user.confirm("Redrive 1 dead letter", "test is known", REPEAT));
  }
  assert.match(results[0], /1 later delivered message/);
  assert.match(results[1], /Already done/);
  await untilPassed("hematology", 10);
  await untilPassed("chemistry", 10);
  assert.deepEqual([ids(chemistry).slice(filed[0]), ids(hematology).slice(filed[1])], [[], ["K1", "K2"]]);
});

test("a failed multipart order is edited, and its preview names the stage at which it resumes", async () => {
  const stages = [{ name: "check" }];
  await api.post("interfaces", { name: "parts", settings: { stages, on_failure: "halt", hold_key: false } });
  const parts = { interface: "parts", order_id: randomUUID() };
  await api.post("orders", parts);
  await api.post("order/items", { ...parts, items: [{ key: "a", payload: "article" }] });
  await api.post("order/finish", { ...parts, items: 1 });
  workspace.start("worker", ORDO, ["work", "--stage=check", "--exec=test $ORDO_HEADER_WARD || exit 65"], environment);
  await until("the failure", async () => (await api.get("interface", { interface: "parts" })).dead_letters === 1);
  await user.open("/message?interface=parts&sequence=1");
  await user.follow("Edit");
  await user.press("Reveal and edit");
  await user.main.getByRole("textbox", { name: "Headers" }).fill("ward=3");
  await user.press("Preview the changes");
  assert.match(await user.text(), /resumes at the stage check/);
  await user.confirm("Edit and retry", "ward was missing");
  await ordo("consume", "parts", "--count=1", `--exec=grep -aq article && test "$ORDO_HEADER_WARD" = 3 && touch filed`);
  assert.equal((await workspace.run("test", ["-e", "filed"])).status, 0);
});
