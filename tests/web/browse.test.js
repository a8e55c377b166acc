// An analyst asks what a ward sent yesterday and what the laboratory answered. The tests share one cluster, and run in
// order.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { after, before, test } from "node:test";

import { Api } from "./support/api.js";
import { launch, OUT_OF_ORDER, REPEAT, User, withoutIds } from "./support/browser.js";
import { Cluster, STABLE_LEADER } from "./support/cluster.js";
import { laboratory, order, send } from "./support/hl7.js";
import { freeAddress, HANG_MS, until } from "./support/processes.js";

const DAY_MS = 86_400_000;
/** Orders of the ward `icu`. The first ones are special, and the rest fill a second page. */
const ORDERS = 60;
const [NOTED, REFUSED, INVALID, LATIN] = [1, 2, 3, 4];
const controlId = (number) => `ICU${number}X`;
const LATIN_BYTES = Buffer.from(order(controlId(LATIN), { patient: "MÜLLER^JÖRG", test: "GLU^5 µg" }), "latin1");
/** What only a reader may see. */
const CONTENTS = /ICU\d+X|ER\dX|ORM|MÜLLER/;

const cluster = new Cluster();
let browser, lab, analyst, api;

const rows = () => analyst.main.locator("tbody tr");
const sequences = async () => (await rows().locator("a").allInnerTexts()).join(" ");
const field = (label) => analyst.main.getByLabel(label, { exact: true });
const tick = (name) => analyst.main.getByLabel(`Select ${name}`, { exact: true }).check();
const auditRows = async () => (await cluster.audit()).filter((row) => row.actor.includes("token:analyst")).length;

/** Reads each interface, since the totals of `ordo status` can be older than the last message. */
async function untilDelivered() {
  for (const name of ["lab/icu", "lab/er", "lab/map"]) {
    await until(`all deliveries of ${name}`, async () => {
      const { last_sequence: last, destinations } = await cluster.json("interface", "show", name);
      return destinations.every(({ checkpoint }) => checkpoint === last);
    });
  }
}

/** Searches payloads, and waits until the search has ended. */
async function searchPayloads(text) {
  await field("Payload").fill(text);
  await analyst.press("Search");
  await analyst.main.getByRole("link", { name: "Search again" }).waitFor();
}

async function download(role, name) {
  const click = analyst.main.getByRole(role, { name }).click();
  const [file] = await Promise.all([analyst.page.waitForEvent("download"), click]);
  return { name: file.suggestedFilename(), path: await file.path() };
}

before(async () => {
  await cluster.form(STABLE_LEADER);
  const [gateway, labAddress, http] = [await freeAddress(), await freeAddress(), await freeAddress()];
  cluster.write(
    "interfaces.toml",
    `[template.lab]
     stages = ["validate"]
     destinations = ["lis"]
     index_headers = ["MSH-10"]
     keep_headers = ["MSH-10", "MSH-9", "PID-3.1"]
     breaker_failures = 0
     [[interface]]
     name = "lab/icu"
     template = "lab"
     [[interface]]
     name = "lab/er"
     keep_payload = "0"
     destinations = ["lis"]
     [[interface]]
     name = "lab/map"
     stages = ["map"]
     destinations = ["lis"]
     keep_payload = "1d"
     keep_original = true`,
  );
  await cluster.ordo("apply", "interfaces.toml");
  await cluster.token("gateway", ["producer", "consumer"]);
  cluster.write(
    "gateway.toml",
    `cluster = ${JSON.stringify(cluster.addresses)}
     http = "${http}"
     credentials = { ca = "pki/ca.crt", token_file = "gateway.token" }
     send = [{ address = "${labAddress}", interface = "lab/*", destination = "lis" }]
     [[listen]]
     address = "${gateway}"
     interface = "lab/{MSH-4}"
     key = "PID-3.1"
     headers = ["MSH-10", "MSH-9", "PID-3.1"]`,
  );
  lab = await laboratory(labAddress, {
    [controlId(NOTED)]: ["AA", "sample is hemolyzed"],
    [controlId(REFUSED)]: ["AR", "unknown test code"],
    SILENT: [],
    LATE: [["CA"], ["AR", "cannot be filed\rERR|||207|E||||the real reason"]],
  });
  cluster.background("gateway", "gateway", "--config=gateway.toml");
  cluster.background("worker", "work", "--stage=validate");
  const url = await cluster.web();
  api = new Api(url, await cluster.token("sender", ["producer"]));
  await until("the gateway", async () => (await fetch(`http://${http}/readyz`)).ok);
  assert.match(await send(gateway, order("ER1X", { ward: "er" })), /MSA\|AA\|/);
  for (let number = 1; number <= ORDERS; number++) {
    const message = order(controlId(number), { ward: "icu" });
    if (number === LATIN) await api.send("lab/icu", LATIN_BYTES);
    else assert.match(await send(gateway, number === INVALID ? message.replace(/OBR.*/, "") : message), /MSA\|AA\|/);
  }
  await untilDelivered();

  // The analyst's browser is a day ahead, in a zone other than UTC where it is about noon.
  browser = await launch();
  const hoursAhead = 12 - new Date().getUTCHours() || 1;
  const timezoneId = `Etc/GMT${hoursAhead > 0 ? "-" : "+"}${Math.abs(hoursAhead)}`;
  const context = await browser.newContext({ baseURL: url, timezoneId, viewport: { width: 1440, height: 900 } });
  context.setDefaultTimeout(HANG_MS);
  await context.clock.setFixedTime(Date.now() + DAY_MS);
  analyst = new User(await context.newPage());
  await analyst.open("/interface?name=lab/icu");
  await analyst.logIn(await cluster.token("analyst", ["reader", "operator"]));
});

after(async () => {
  await browser?.close();
  await cluster.close();
});

test("what did we get from this ward yesterday, and what did the laboratory answer?", async () => {
  await analyst.follow("Browse messages");
  await analyst.press("Today");
  assert.match(await analyst.text(), /No message found/);
  const audited = await auditRows();
  await analyst.press("Yesterday");
  assert.equal(await auditRows(), audited + 1);
  assert.match(await field("From").inputValue(), /T00:00$/);
  assert.match(await analyst.text(), /60 messages.*Control id\s+Message type\s+Patient/s);
  assert.match(await rows().first().innerText(), /#60.*ICU60X\s+ORM\^O01\s+PICU60X\s+Delivered\s+Accepted/s);

  const firstPage = await sequences();
  await analyst.follow("Older");
  assert.equal(await sequences(), "#10 #9 #8 #7 #6 #5 #4 #3 #2 #1");
  const row = (number) => rows().filter({ hasText: controlId(number) }).innerText();
  assert.match(await row(NOTED), /Delivered.*AA: sample is hemolyzed/s);
  assert.match(await row(REFUSED), /Failed.*lis rejected it.*AR.*unknown test code/s);
  assert.match(await row(INVALID), /Failed.*validate/s);

  await analyst.follow("#1");
  assert.match(await analyst.text(), /Reply from the receiver.*AA.*sample is hemolyzed/s);
  await analyst.navigate(() => analyst.page.goBack());
  await analyst.follow("Newer");
  assert.equal(await sequences(), firstPage);

  await analyst.main.getByRole("combobox", { name: "Outcome" }).selectOption("failed");
  await analyst.press("Search");
  assert.equal(await sequences(), "#3 #2");
  const lines = readFileSync((await download("link", "Export CSV")).path, "utf8").trim().split("\r\n");
  assert.equal(lines.length, 3);
  assert.match(lines[2], /"lab\/icu","2",.*"ICU2X","ORM\^O01","PICU2X".*unknown test code/);
  const workbook = await download("link", "Export XLSX");
  assert.match(workbook.name, /^messages.*\.xlsx$/);
  assert.ok(readFileSync(workbook.path).includes("xl/worksheets/sheet1.xml"));
});

test("a reader searches by contents, and is told what could not be searched", async () => {
  await analyst.go("Messages");
  await field("Interface prefix").fill("lab/");
  await field("Header value").fill(controlId(7));
  await analyst.press("Search");
  assert.equal(await sequences(), "lab/icu #7");
  assert.doesNotMatch(await analyst.text(), /not indexed/);
  await analyst.navigate(() => analyst.page.reload());
  assert.equal(await field("Header value").inputValue(), controlId(7));

  await field("Header value").fill("");
  await searchPayloads("MÜLLER");
  assert.equal(await sequences(), "lab/icu #4");
  await searchPayloads("OBR-2~ER1X");
  assert.match(await analyst.text(), /1 message of lab\/er could not be searched.*No message found/s);

  await field("Payload").fill("PID-0=PICU8X");
  await analyst.press("Search");
  await analyst.main.getByRole("alert").getByText("not an HL7 field").waitFor();
  for (const address of analyst.requested) assert.doesNotMatch(decodeURIComponent(withoutIds(address)), CONTENTS);
});

test("a search of payloads can be canceled and continued, and Back does not repeat it", async () => {
  // Its first step gets no answer, so the search cannot end before it is canceled.
  await analyst.page.route(/more=true/, () => {}, { times: 1 });
  await field("Payload").fill("PID-3.1=PICU1X");
  await Promise.all([analyst.page.waitForRequest(/more=true/), analyst.press("Search")]);
  await analyst.main.getByRole("button", { name: "Cancel" }).click();
  await analyst.navigate(() => analyst.page.reload());
  assert.match(await analyst.text(), /Canceled.*No match so far/s);

  await analyst.main.getByRole("link", { name: "Continue" }).click();
  await analyst.main.getByRole("link", { name: "Search again" }).waitFor();
  const audited = await auditRows();
  await analyst.follow("lab/icu #1");
  await analyst.navigate(() => analyst.page.goBack());
  await rows().first().waitFor();
  assert.equal(await sequences(), "lab/icu #1");
  assert.equal(await auditRows(), audited);
});

test("a selection is downloaded byte for byte, and each payload is audited", async () => {
  await analyst.open("/messages?prefix=lab/");
  await analyst.follow("Older");
  // A message in Latin-1, one that was not delivered, and one whose payload is gone.
  for (const name of [`lab/icu #${LATIN}`, `lab/icu #${INVALID}`, "lab/er #1"]) await tick(name);
  const audited = await auditRows();
  const { name, path } = await download("button", "Download selected");
  assert.equal(name, "messages-only-2-of-3.zip");
  assert.equal(await auditRows(), audited + 2);
  const seen = await cluster.json("audit", "list", "lab/icu", "--contents");
  const actions = new Set(seen.map((row) => row.action).filter((action) => !action.endsWith("-session")));
  assert.deepEqual([...actions].sort(), ["export", "list", "read", "search"]);
  const { status, stderr } = await cluster.run("python3", ["-m", "zipfile", "-e", path, "unpacked"]);
  assert.equal(status, 0, stderr);
  assert.deepEqual(readdirSync(cluster.path("unpacked")), ["001-lab_icu-3.hl7", "002-lab_icu-4.hl7", "index.csv"]);
  assert.deepEqual(readFileSync(cluster.path("unpacked/002-lab_icu-4.hl7")), LATIN_BYTES);
  assert.match(readFileSync(cluster.path("unpacked/index.csv"), "utf8"), /"lab\/er","1","",".*no longer kept/);
});

test("a resend of that selection runs once, and says what it has left out", async () => {
  await analyst.press("Resend selected");
  assert.match(await analyst.text(), /no longer kept.*lab\/er #1.*not delivered.*#3.*lab\/icu\s+lis\s+1/s);
  const first = analyst.page.url();
  const second = (await analyst.page.request.get(`/actions/resend?interface=lab/icu&sequence=${LATIN}`)).url();

  const result = await analyst.confirm("Resend 1 message", "lost by the laboratory", OUT_OF_ORDER);
  assert.match(result, /Partly done.*1 message of lab\/icu for lis, from #61 on\. Left out/s);
  const csrf = await analyst.csrf();
  const submit = (preview) =>
    until("the result", async () => {
      const id = new URL(preview).searchParams.get("id");
      const { text } = await analyst.post("/actions/review", { csrf, id, reason: "again", choice: "1" });
      return !text.includes("In progress") && text;
    });
  assert.match(await submit(first), /from #61 on/);
  assert.match(await submit(second), /Already done/);
  await untilDelivered();
  assert.equal(lab.received.filter((text) => text.includes(`|${controlId(LATIN)}|`)).length, 2);
});

test("a page from before an interface was created again selects nothing", async () => {
  await analyst.open("/messages?interface=lab/er");
  await tick("lab/er #1");
  await cluster.ordo("interface", "delete", "lab/er", "--discard");
  await cluster.ordo("apply", "interfaces.toml");
  await analyst.press("Resend selected");
  assert.match(await analyst.text(), /That page is out of date/);
});

test("which messages got no acknowledgment, and which were rejected?", async () => {
  const asking = (id, acknowledgments) => order(id).replace("|2.5", `|2.5|||${acknowledgments}`);
  for (const message of [asking("SILENT", "NE|NE"), asking("LATE", "AL|AL")]) await api.send("lab/er", message);
  await until("the rejection", async () => (await cluster.json("interface", "show", "lab/er")).destinations[0].late_rejections);
  const choose = async (label) => {
    await analyst.main.getByRole("combobox", { name: "Outcome" }).selectOption({ label });
    await analyst.press("Search");
  };
  await analyst.open("/messages?prefix=lab/");
  await choose("No acknowledgment");
  assert.match(await rows().innerText(), /lab\/er #1.*Delivered.*lis did not answer/s);
  await choose("Rejected");
  assert.equal(await sequences(), "lab/er #2 lab/icu #2");
  assert.match(await rows().first().innerText(), /Rejected.*after its delivery.*AR.*cannot be filed/s);

  // On a phone, the first screen has a message.
  await analyst.page.setViewportSize({ width: 390, height: 844 });
  await analyst.check();
  const { y, height } = await rows().first().boundingBox();
  assert.ok(y + height < 844, `the first message ends at ${y + height}`);
  await analyst.main.getByRole("button", { name: "Change the filters" }).click();
  assert.ok(await field("Key").isVisible());
  await analyst.page.setViewportSize({ width: 1440, height: 900 });

  await analyst.follow("lab/er #2");
  await analyst.press("Reveal the reply of lis");
  assert.match(await analyst.text(), /Reply of lis.*the real reason/s);
  await analyst.follow("Dismiss");
  assert.match(await analyst.confirm("Dismiss the rejection of #2", "ordered by phone"), /Still open: 0/);
});

test("a wrong mapping is found and repaired", async () => {
  const mapping = (code) => cluster.background(code, "work", "--stage=map", `--name=${code}`, `--exec=sed s/CBC/${code}/`);
  const wrong = mapping("WRONG");
  const send = (id) => api.send("lab/map", order(id), { "Ordo-Key": "P1" });
  for (const id of ["M1", "M2"]) await send(id);
  await untilDelivered();
  await cluster.ordo("delivery", "hold", "lab/map");
  await send("M3");
  await until("the release", async () => (await cluster.json("interface", "show", "lab/map")).watermark === 3);
  await cluster.kill(wrong);
  await until("the worker's end", async () => !JSON.stringify(await cluster.json("clients", "--workers")).includes("WRONG"));
  mapping("RIGHT");

  await analyst.open("/message?interface=lab/map&sequence=1");
  await analyst.press("Reveal contents");
  assert.deepEqual(await analyst.main.locator("del, ins").allInnerTexts(), ["CBC", "WRONG"]);
  assert.equal(readFileSync((await download("button", "Download the original")).path, "utf8"), order("M1"));
  await analyst.open("/messages?interface=lab/map");
  await analyst.main.getByRole("combobox", { name: "Search in" }).selectOption("original");
  await searchPayloads("OBR-4=CBC");
  await analyst.press("Resend all matches");
  assert.match(await analyst.text(), /Resend 2 messages/);
  await analyst.navigate(() => analyst.page.goBack());
  await analyst.press("Reprocess all matches");
  assert.match(await analyst.text(), /lis already has 2 of these.*new version of 1 waiting.*side effects happen again/s);
  assert.match(await analyst.confirm("Reprocess 3 messages", "mapping fixed"), /Done.*from #4 on/s);
  await analyst.open("/message?interface=lab/map&sequence=3");
  assert.match(await analyst.text(), /Withdrawn by a repair/);
  const before = lab.received.length;
  await cluster.ordo("delivery", "resume", "lab/map", "--destination", "lis");
  await untilDelivered();
  const right = ["M1", "M2", "M3"].map((id) => order(id).replace("CBC", "RIGHT"));
  assert.deepEqual(lab.received.slice(before), right);

  await analyst.open("/messages?interface=lab/map");
  await tick("lab/map #5");
  await analyst.press("Resend selected");
  assert.match(await analyst.text(), /also gets 1 later delivered message/);

  await analyst.open("/message?interface=lab/map&sequence=5");
  await analyst.follow("Edit and resend to lis");
  await analyst.press("Reveal and edit");
  const payload = analyst.main.getByRole("textbox", { name: "Payload" });
  await payload.fill((await payload.inputValue()).replace("RIGHT", "OTHER"));
  await analyst.press("Preview the changes");
  assert.match(await analyst.text(), /also gets 1 later delivered message/);
  assert.match(await analyst.confirm("Edit and resend 1 message", "wrong test", REPEAT), /Done/);
  await untilDelivered();
  assert.deepEqual(lab.received.slice(before + 3), [right[1].replace("RIGHT", "OTHER"), right[2]]);
});

test("one page leads through a repair, and through what differs from its preview", async () => {
  const settle = (text) =>
    until(text, async () => {
      await analyst.open("/repairs?prefix=lab/fix");
      return (await analyst.text()).includes(text);
    });
  for (const name of ["lab/fix1", "lab/fix2"]) {
    await cluster.ordo("interface", "create", name, "--stage=map", "--keep-payload=1d", "--keep-original");
    await api.send(name, "CBC");
  }
  await analyst.open("/repairs");
  await field("Interface prefix").fill("lab/fix");
  await analyst.press("Begin a repair");
  await analyst.follow("Hold deliveries");
  await analyst.confirm("Hold the deliveries of 2 interfaces", "wrong mapping");
  await analyst.follow("Continue");
  await analyst.main.getByLabel("From", { exact: true }).fill("2020-01-01T00:00");
  await analyst.press("Reprocess");
  assert.equal(await analyst.main.locator("#preview .notice").count(), 0);
  assert.doesNotMatch(await analyst.text(), /\b(tail|turn|instance)\b/i);
  await analyst.press("Reprocess 2 messages");
  await settle("No repair is open");

  for (const [sequence, link, button] of [
    ["2", "Repair again", "Reprocess 1 message"],
    ["3", "Accept the differences", "Accept 1 difference"],
  ]) {
    await cluster.ordo("cancel", "lab/fix2", sequence, "--destination=default");
    await settle("was canceled or discarded");
    await analyst.follow(link);
    await analyst.press(button);
    await settle("No repair is open");
  }
  await analyst.follow("Resume deliveries");
  await analyst.press("Resume the deliveries of 2 interfaces");
  assert.match(await cluster.ordo("consume", "lab/fix1", "--count=2"), /RIGHT/);
  for (const name of ["lab/fix1", "lab/fix2"]) await cluster.ordo("interface", "delete", name, "--discard");
});

test("counts by day tell messages from copies, and their bars lead to the messages", async () => {
  await analyst.open("/interface?name=lab/icu");
  await analyst.main.getByRole("link", { name: "Counts" }).click();
  await analyst.page.waitForURL(/zone=/);
  assert.match(await analyst.text(), /Accepted\s+60\s+Resent\s+1\s+Failed\s+2\s/);
  const zone = `--zone=${await field("Time zone").inputValue()}`;
  const days = await rows().locator("td:first-child").allInnerTexts();
  await field("Last day").fill(days.at(-1));
  await analyst.press("Count");
  const csv = readFileSync((await download("link", "Export CSV")).path, "utf8");
  assert.equal(csv.trim(), (await cluster.ordo("message", "count", "lab/icu", zone, `--through=${days.at(-1)}`, "--csv")).trim());
  await analyst.main.locator("svg .failed rect").last().click();
  await analyst.page.waitForURL(/outcome=failed/);
  assert.match(await sequences(), new RegExp(`^#?${INVALID}\\b`));
});

test("the stages of an interface with dead letters change only live, after a warning", async () => {
  const preview = async (live) => {
    await analyst.open("/interface?name=lab/icu");
    await analyst.main.getByLabel("Stages, in order").fill(live ? "audit" : "");
    await analyst.main.getByLabel("Live: existing").setChecked(live);
    await analyst.press("Preview the change");
    return analyst.text();
  };
  assert.match(await preview(false), /with “Live”/);
  assert.match(await preview(true), /no connected worker serves stage audit/i);
  await analyst.confirm("Change stages", "new check");
  await analyst.open("/interface?name=lab/icu");
  assert.match(await analyst.text(), /validate is still needed by 1 dead letter.*These stages since\s+#62/s);
});

test("a viewer can neither see contents nor infer them from filters and counts", async () => {
  const viewer = analyst;
  await viewer.page.context().clearCookies();
  await viewer.open("/messages?interface=lab/icu");
  await viewer.logIn(await cluster.token("viewer", ["viewer"]));
  assert.match(await viewer.text(), /61 messages.*need the role reader/s);
  assert.doesNotMatch(withoutIds(await viewer.page.content()), CONTENTS);
  assert.equal(await viewer.main.locator("[type=checkbox], [name=payload]").count(), 0);
  assert.doesNotMatch(readFileSync((await download("link", "Export CSV")).path, "utf8"), CONTENTS);

  // A guess gets the same refusal whether it is right or wrong, also as an export.
  const csrf = await viewer.csrf();
  const guesses = [
    [{ key: "PICU7X" }, { key: "PICU0X" }],
    [{ header: "MSH-10", value: "ICU7X" }, { header: "MSH-10", value: "ICU0X" }],
    [{ payload: "PID-3.1=PICU7X" }, { payload: "PID-3.1=PICU0X" }],
  ];
  for (const scope of [{ interface: "lab/icu" }, { prefix: "lab/" }]) {
    for (const pair of guesses) {
      const answers = [];
      for (const guess of pair) {
        const page = await viewer.page.request.post("/messages", { form: { csrf, ...scope, ...guess } });
        const file = await viewer.page.request.get(page.url().replace("/messages", "/messages.csv"));
        assert.deepEqual([page.status(), file.status()], [403, 403]);
        answers.push(await page.text());
      }
      assert.equal(answers[0], answers[1]);
    }
  }
  // The address of a reader's search is of no use in another session, and a filter in the address has no effect.
  const get = (address) => viewer.page.request.get(address);
  assert.equal((await get(analyst.requested.find((address) => address.includes("&scan=")))).status(), 410);
  assert.match(await (await get("/messages?interface=lab/icu&key=PICU7X&payload=MÜLLER")).text(), /61 messages/);
  const actions = ["resend-selected", "resend-matching", "reprocess-selected", "reprocess-matching"];
  for (const address of ["/messages/download", ...actions.map((it) => `/actions/${it}`)]) {
    assert.equal((await viewer.post(address, { csrf, message: "lab/icu:1:", to: "lis" })).status, 403);
  }
});
