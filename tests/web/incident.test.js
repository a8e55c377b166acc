// A laboratory is down and four messages are poison: found and fixed in the console, then at the command line.
//
// The tests are the steps of one story, and run in order. ORDO_TEST_INTERFACES sets the size of the cluster.

import assert from "node:assert/strict";
import { mkdirSync, rmSync, symlinkSync } from "node:fs";
import { delimiter, resolve } from "node:path";
import { after, before, test } from "node:test";

import { launch, PAGES, User, withoutIds } from "./support/browser.js";
import { Cluster } from "./support/cluster.js";
import { laboratory, order, send } from "./support/hl7.js";
import { freeAddress, ORDO, until } from "./support/processes.js";

const INTERFACES = Number(process.env.ORDO_TEST_INTERFACES ?? 200);
/** So few that their failures, with retries and a second incident, never count as an outage of their stage. */
const POISONED = 4;
const names = (count) => Array.from({ length: count }, (_, index) => String(index + 1).padStart(5, "0"));
/** Each of these sends to the laboratory through the interface `lab/WARD`. */
const WARDS = names(Math.max(25, Math.ceil(INTERFACES / 50)));
const [EDITED, DISCARDED, RETRIED] = WARDS;
const REJECTION = "unknown test code";
const PATIENT = "QUIXOTE^ALONSO";

const controlId = (ward, number) => `CTL${ward}N${number}`;
const counted = (count, noun) => `${count.toLocaleString("en-US")} ${noun}s`;

const cluster = new Cluster();
let browser, user, url, gatewayAddress, labAddress, lab, killed;

/** The message with that number of a ward. In the first wards, the second of each three is poison. */
function message(ward, number) {
  const isPoison = number % 3 === 2 && Number(ward) <= POISONED;
  return order(controlId(ward, number), { ward, patient: PATIENT, test: isPoison ? "XXX^Unknown" : undefined });
}

/** Sends three messages from each ward while the laboratory is down, and waits until the trouble is complete. */
async function breakDown(numbers) {
  await lab?.stop();
  rmSync(cluster.path("worker-is-fixed"), { force: true });
  const wards = WARDS.values();
  const sender = async () => {
    for (const ward of wards) {
      for (const number of numbers) assert.match(await send(gatewayAddress, message(ward, number)), /MSA\|AA\|/);
    }
  };
  await Promise.all(Array.from({ length: 16 }, sender));
  await untilAffected("destination_unreachable", WARDS.length);
  await untilAffected("head_held", POISONED);
}

function untilAffected(kind, interfaces) {
  return until(`${kind} on ${interfaces} interfaces`, async () => {
    const { problems } = await cluster.json("status");
    return problems.some((problem) => problem.kind === kind && problem.interfaces === interfaces);
  });
}

/** Waits until nothing is left to deliver, and checks that the laboratory got `expected(ward)` from each ward. */
async function assertDelivered(expected) {
  await until("all deliveries", async () => {
    const { totals } = await cluster.json("status");
    return totals.unreleased + totals.backlog + totals.dead_letters === 0;
  });
  for (const ward of WARDS) {
    assert.deepEqual(
      lab.received.filter((text) => text.split("|")[3] === ward),
      expected(ward),
    );
  }
}

const problem = (text) =>
  user.main.getByRole("region", { name: "What needs attention" }).getByRole("article").filter({ hasText: text });
const row = (text) => user.main.getByRole("row").filter({ hasText: text });
const rowsBecause = async (why) => (await cluster.audit()).filter((row) => row.why === why);

before(async () => {
  await cluster.form();
  [gatewayAddress, labAddress] = [await freeAddress(), await freeAddress()];
  url = await cluster.web({ log: "info,ordo_web=trace,ordo_operations=trace,ordo_client=trace" });
  browser = await launch();
  user = await User.of(browser, url);
  await user.open("/");
  await user.logIn(await cluster.token("on-call", ["operator", "reader"]));
});

after(async () => {
  await browser?.close();
  await cluster.close();
});

test("an empty cluster says how to begin", async () => {
  assert.match(await user.text(), /no interfaces yet.*ordo apply/s);
  for (const address of [...PAGES, "/clients?kind=consumers", "/search"]) assert.equal(await user.open(address), 200);
});

test("ordo apply declares the interfaces, and the console finds one among them", async () => {
  const declare = (template) => (name) => `[[interface]]\nname = "${template}/${name}"\ntemplate = "${template}"\n`;
  cluster.write(
    "interfaces.toml",
    `[template.lab]
     stages = ["check"]
     destinations = ["lis"]
     on_failure = "halt"
     index_headers = ["MSH-10"]
     index_ids = true
     keep_payload = "1d"
     keep_original = false
     [template.archive]
     index_headers = ["MSH-10"]
     ${WARDS.map(declare("lab")).join("")}
     ${names(INTERFACES - WARDS.length).map(declare("archive")).join("")}`,
  );
  assert.equal((await cluster.json("apply", "interfaces.toml")).created, INTERFACES);
  assert.equal((await cluster.json("apply", "interfaces.toml")).unchanged, INTERFACES);

  await user.go("Overview");
  assert.match(await user.text(), new RegExp(`Nothing needs attention.*${counted(INTERFACES, "interface")}`, "s"));
  await user.go("Interfaces");
  await user.follow("Next");
  await user.main.getByLabel("Name contains").fill(`lab/${EDITED}`);
  await user.press("Filter");
  assert.equal(await row("/").count(), 1);
  await user.follow(`lab/${EDITED}`);
  assert.match(await user.text(), /No messages yet/);
});

test("the open overview shows the incident, grouped by cause", async () => {
  await user.go("Overview");
  await cluster.token("gateway", ["producer", "consumer"]);
  const http = await freeAddress();
  // With such a pause, only an operator resumes the deliveries.
  cluster.write(
    "gateway.toml",
    `cluster = ${JSON.stringify(cluster.addresses)}
     http = "${http}"
     credentials = { ca = "pki/ca.crt", token_file = "gateway.token" }
     listen = [{ address = "${gatewayAddress}", interface = "lab/{MSH-4}", key = "PID-3.1", headers = ["MSH-10"] }]
     send = [{ address = "${labAddress}", interface = "lab/*", destination = "lis" }]
     outbound = { pause_ms_min = "10m", pause_ms_max = "10m" }`,
  );
  cluster.background("gateway", "gateway", "--config=gateway.toml");
  const check = `if grep -q XXX && ! test -e worker-is-fixed; then echo ${REJECTION} >&2; exit 65; fi`;
  cluster.background("worker", "work", "--stage=check", `--exec=${check}`);
  await until("the gateway", async () => (await fetch(`http://${http}/readyz`)).ok);
  await breakDown([1, 2, 3]);

  const unreachable = problem(`${WARDS.length} interfaces wait for destination lis, unreachable`);
  assert.ok((await unreachable.innerText()).includes(labAddress));
  assert.ok((await problem(`${POISONED} interfaces wait in stage check`).innerText()).includes(REJECTION));
  await problem(`${POISONED} dead letters`).waitFor();
  assert.equal(await problem("").count(), 3, await user.text());
  await user.check();

  await user.follow(`lab/${EDITED}`, unreachable);
  const pipeline = user.main.getByRole("region", { name: "Pipeline" });
  for (const [name, mark, head] of [["check", "Message held", "Head #2"], ["lis", "Unreachable", "Head #1"]]) {
    const step = pipeline.getByRole("listitem").filter({ has: user.page.getByRole("heading", { name, exact: true }) });
    const text = await step.first().innerText();
    assert.ok(text.includes(mark) && text.includes(head), text);
  }
  for (const address of [...PAGES, "/clients?kind=consumers"]) assert.equal(await user.open(address), 200);
});

test("a message is found by control id, key, message id and sequence", async () => {
  const ward = WARDS.at(-1);
  const name = `lab/${ward} #3`;
  assert.deepEqual(await user.search(controlId(ward, 3)), [name]);
  const [id] = (await user.text()).match(/[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}/);
  assert.deepEqual(await user.search(`P${controlId(ward, 3)}`), [name]);
  assert.deepEqual(await user.search(id), [name]);
  assert.deepEqual(
    await user.search("3"),
    WARDS.slice(0, 50).map((ward) => `lab/${ward} #3`),
  );
  assert.deepEqual(await user.search(controlId(ward, 99)), []);
});

test("contents are masked until they are revealed, and only that is audited", async () => {
  await user.search(controlId(EDITED, 2));
  const audited = (await cluster.audit()).length;
  await user.follow(`lab/${EDITED} #2`);
  const address = user.page.url();
  await user.page.waitForResponse(address); // a live refresh
  assert.match(await user.text(), new RegExp(`Dead letter.*${REJECTION}.*are masked`, "s"));
  for (const other of ["/dead-letters", "/holds", `/interface?name=lab/${EDITED}`, address]) {
    await user.open(other);
    assert.doesNotMatch(await user.page.content(), /QUIXOTE|CTL\d/, other);
  }
  assert.deepEqual((await cluster.audit()).slice(audited), []);

  await user.press("Reveal contents");
  assert.match(await user.text(), /PID-5 Patient name\s+QUIXOTE\^ALONSO/i);
  await user.follow("Mask");
  assert.doesNotMatch(await user.page.content(), /QUIXOTE/);
  assert.deepEqual(
    (await cluster.audit()).slice(audited).map((row) => [row.actor, row.action, row.interface]),
    [["token:on-call", "read", `lab/${EDITED}`]],
  );
});

test("the open overview recovers from the death of the leader without a reload", async () => {
  await user.go("Overview");
  await user.page.evaluate(() => (window.isSamePage = true));
  await user.page.getByRole("searchbox").fill("half typed");
  killed = await cluster.killLeader();

  const nodes = user.main.getByRole("region", { name: "Nodes" }).getByRole("row");
  const killedId = user.page.getByRole("cell", { name: `${killed.id}`, exact: true });
  await nodes.filter({ hasText: /leader/i, hasNot: killedId }).waitFor();
  await problem(new RegExp(`node ${killed.id}`, "i")).first().waitFor();
  await problem(`${WARDS.length} interfaces wait for destination lis, unreachable`).waitFor();
  await user.main.getByText("Not live").waitFor({ state: "hidden" });
  assert.ok(await user.page.evaluate(() => window.isSamePage));
  assert.equal(await user.page.getByRole("searchbox").inputValue(), "half typed");
  await user.check();
});

test("when the laboratory is back, one action resumes all its deliveries", async () => {
  lab = await laboratory(labAddress);
  await user.follow("Retry now", problem("destination lis"));
  assert.match(await user.text(), /The order is kept/);
  assert.deepEqual(lab.received, []);
  const result = await user.confirm(`Resume delivery on ${WARDS.length} interfaces`, "the laboratory is back");
  assert.match(result, /Done/);
  await until("the laboratory", () => lab.received.length === 3 * WARDS.length - 2 * POISONED);
  await user.follow("Continue");
  await problem("destination lis").waitFor({ state: "detached" });
});

test("a decision on a stale turn is explained, and changes nothing", async () => {
  await user.follow("Show holds", problem("in stage check"));
  await user.follow("Skip", row(`lab/${RETRIED}`));
  // A colleague retries the message, and it fails again.
  await cluster.ordo("resolve", `lab/${RETRIED}`, "2", "retry");
  await untilAffected("head_held", POISONED);
  assert.match(await user.confirm("Skip", "too late"), /Nothing was changed.*The preview is out of date/s);
  assert.deepEqual(await rowsBecause("too late"), []);
  await user.follow("Review the current state");
  assert.match(await user.text(), /Nothing has changed yet/);
});

test("a form that is submitted twice acts once, and its reason is on the audit page", async () => {
  const reason = "INC-4711: try again";
  await user.go("Holds");
  await user.follow("Retry", row(`lab/${RETRIED}`));
  const form = { csrf: await user.csrf(), id: new URL(user.page.url()).searchParams.get("id"), reason };
  assert.equal((await user.post("/actions/review", { ...form, reason: " " })).status, 400);
  const twice = await Promise.all([user.post("/actions/review", form), user.post("/actions/review", form)]);
  assert.deepEqual(twice.map((response) => response.status), [200, 200]);
  // Now that it has failed again, another retry would be possible. The browser still shows the form.
  await until("the retry", async () => (await rowsBecause(reason)).length > 0);
  await untilAffected("head_held", POISONED);
  assert.match(await user.confirm("Retry", reason), /Done/);

  await user.go("Audit");
  assert.equal(await row(reason).count(), 1);
  assert.match(await row(reason).innerText(), new RegExp(`token:on-call.*lab/${RETRIED}`, "s"));
});

test("one poison message is edited, with a diff", async () => {
  await user.go("Holds");
  await user.follow("Edit", row(`lab/${EDITED}`));
  await user.press("Reveal and edit");
  const payload = user.main.getByRole("textbox", { name: /^Payload/ });
  await payload.fill((await payload.inputValue()).replace("XXX", "CBC"));
  await user.press("Preview the changes");
  assert.match((await user.main.getByRole("deletion").allInnerTexts()).join(), /^XXX(\^Unknown)?$/);
  assert.match((await user.main.getByRole("insertion").allInnerTexts()).join(), /^CBC(\^Unknown)?$/);
  assert.match(await user.confirm("Edit and retry", "corrected the test code"), /Done/);
  await untilAffected("dead_letters", POISONED - 1);
});

test("one is discarded and the rest are redriven, each after a preview", async () => {
  await user.go("Dead letters");
  await user.main.getByRole("checkbox", { name: `Select lab/${DISCARDED} #2` }).check();
  await user.press("Discard selected");
  assert.match(await user.text(), /cannot be undone/);
  assert.match(await user.confirm("Discard 1 dead letter", "ordered by mistake"), /1 of 1 dead letter discarded/);

  cluster.write("worker-is-fixed", "");
  const rest = POISONED - 2;
  await user.go("Overview");
  await user.follow("Redrive", problem(`${rest} dead letters`));
  assert.match(await user.text(), /A message that is not released keeps its sequence/);
  assert.equal((await cluster.json("status")).totals.dead_letters, rest);
  const result = await user.confirm(`Redrive ${rest} dead letters`, "the worker knows the code now");
  assert.match(result, new RegExp(`Queued again: ${rest} messages`));
});

test("the laboratory then has everything in order, and nothing needs attention", async () => {
  await assertDelivered((ward) => {
    const [first, second, third] = [1, 2, 3].map((number) => message(ward, number));
    if (ward === DISCARDED) return [first, third];
    return [first, ward === EDITED ? second.replace("XXX", "CBC") : second, third];
  });
  await user.open(`/message?interface=lab/${EDITED}&sequence=2`);
  assert.match(await user.text(), /Timeline.*Accepted.*Rejected.*Edited.*Delivered/is);
  await user.open(`/message?interface=lab/${EDITED}&sequence=1`);
  assert.match(await user.text(), /Timeline.*Accepted.*No answer from the receiver.*Delivered/s);
  cluster.startNode(killed);
  await user.go("Overview");
  await user.main.getByRole("heading", { name: "Nothing needs attention" }).waitFor();
  await user.check();
});

test("no patient value was in a URL or in the web server's log", async () => {
  await user.close();
  const log = cluster.log(`web-${new URL(url).port}`);
  assert.match(log, /served a request.*\/search/);
  assert.ok(user.requested.some((address) => address.includes("/search?")));
  for (const line of [...user.requested, ...log.split("\n")]) assert.doesNotMatch(withoutIds(line), /QUIXOTE|CTL\d/);
});

test("ordo status groups the same incident, and its commands fix it as they are printed", async () => {
  const check = async (status, line, ...options) => {
    const checked = await cluster.attempt(["status", "--check", ...options]);
    assert.match(checked.stdout, line);
    assert.equal(checked.status, status);
  };
  mkdirSync(cluster.path("bin"));
  symlinkSync(resolve(ORDO), cluster.path("bin/ordo"));
  const environment = { ...cluster.admin, PATH: cluster.path("bin") + delimiter + process.env.PATH };
  const shell = async (command) => {
    const { status, stdout, stderr } = await cluster.run("sh", ["-c", command], { environment });
    assert.equal(status, 0, `${command}: ${stderr}`);
    return stdout;
  };

  await check(0, /^ORDO OK - .* \| critical=0;.*\n$/);
  await breakDown([4, 5, 6]);
  await check(2, /^ORDO CRITICAL - .* dead_letters=4;.*\n$/);
  await check(0, /^ORDO OK/, "--prefix=archive/");
  await check(3, /^ORDO UNKNOWN/, "--prefix=nowhere/");

  const printed = await cluster.ordo("status");
  assert.equal(printed.match(/^(CRITICAL|WARNING|NOTICE) /gm).length, 3, printed);
  assert.match(printed, new RegExp(`${WARDS.length} interfaces wait for destination lis, unreachable.*${labAddress}`));
  assert.match(printed, new RegExp(`${POISONED} interfaces have ${POISONED} dead letters.*${REJECTION}`));
  const commands = printed.match(/(?<=^ +)ordo .*/gm);
  const fixes = commands.filter((command) => /^ordo (delivery resume |resolve .* retry$|dlq redrive )/.test(command));
  assert.equal(fixes.length, 3, printed);
  // The others only look, except for the one that gives the messages up.
  for (const command of commands.filter((command) => !fixes.includes(command) && !command.includes(" discard "))) {
    const shown = await shell(command);
    assert.ok(shown.includes(command.endsWith("--dry-run") ? `${POISONED}` : `lab/${EDITED}`), `${command}: ${shown}`);
    assert.doesNotMatch(shown, /archive\//, command);
  }

  lab = await laboratory(labAddress);
  cluster.write("worker-is-fixed", "");
  for (const command of fixes) await shell(command);
  await assertDelivered((ward) => [4, 5, 6].map((number) => message(ward, number)));
  assert.match(await cluster.ordo("status"), /^Nothing needs attention/);
  await check(0, /^ORDO OK/);

  await cluster.killLeader();
  await until("a warning", async () => (await cluster.attempt(["status", "--check"])).status === 1);
  await cluster.killLeader();
  await check(2, /^ORDO CRITICAL/);
});
