// Measures the whole-cluster commands and the console on three nodes with TLS and roles, all on this machine.
//
//     node tests/web/benchmark.js [apply | status | audit | pages | browser | dev | consoles]...
//
// A figure beyond its limit is marked, but only a wrong result makes the exit status nonzero.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { availableParallelism } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";

import { Api } from "./support/api.js";
import { Cluster } from "./support/cluster.js";
import { startDev } from "./support/dev.js";
import { order } from "./support/hl7.js";
import { freeAddress, ORDO, until, Workspace } from "./support/processes.js";
import { hidden, Session } from "./support/session.js";

function usage(text) {
  console.error(`benchmark.js: ${text}`);
  process.exit(2);
}

function size(name, standard, least) {
  const text = process.env[`ORDO_BENCHMARK_${name}`] ?? String(standard);
  if (/^\d+$/.test(text) && Number(text) >= least) return Number(text);
  usage(`ORDO_BENCHMARK_${name} is "${text}"; it must be a whole number of at least ${least}`);
}

const INTERFACES = size("INTERFACES", 25_000, 100);
/** Every interface has one, and a few interfaces share the rest. */
const DEAD_LETTERS = size("DEAD_LETTERS", 1_000_000, INTERFACES + 1_000);
/** How often each page is loaded. */
const SAMPLES = size("SAMPLES", 5, 1);
/** Messages in a run that measures throughput, and the number of runs with and without consoles or kept headers. */
const MESSAGES = size("MESSAGES", 400_000, 1);
const PAIRS = size("PAIRS", 4, 1);
/** Records of the interface that is browsed, and kept payloads of 1 KiB that are searched. */
const RECORDS = size("RECORDS", 5_000_000, 2_000);
const PAYLOADS = size("PAYLOADS", 500_000, 100);

const FLOODED_INTERFACES = 10;
/** The last interfaces send to a laboratory that is down. */
const WAITING_INTERFACES = Math.floor(INTERFACES / 50);
const PAGE_LIMIT_MS = 300;
const PAYLOADS_PER_SECOND_MIN = 50_000;

const PARTS = ["apply", "status", "audit", "pages", "browser", "dev", "consoles"];
const parts = process.argv.length > 2 ? process.argv.slice(2) : PARTS;
for (const part of parts)
  if (!PARTS.includes(part)) usage(`there is no part "${part}"; the parts are ${PARTS.join(", ")}`);

const range = (length) => Array.from({ length }, (_, i) => i);
const number = (value) => Math.round(value).toLocaleString("en-US");
const nameOf = (i) => `site-${String(Math.floor(i / 100)).padStart(3, "0")}/feed-${String(i % 100).padStart(2, "0")}`;

/** The one interface that is held, late in the order of names. */
const HELD = nameOf(INTERFACES - WAITING_INTERFACES - 1);

function median(values) {
  const sorted = values.toSorted((a, b) => a - b);
  return (sorted[(sorted.length - 1) >> 1] + sorted[sorted.length >> 1]) / 2;
}

function print(label, middle, worst, limit, isOver) {
  const figures = [middle, worst, limit].map((text) => text.padStart(11)).join("");
  console.log(`${label.padEnd(52)}${figures}${isOver ? "  OVER" : ""}`.trimEnd());
}

/** Times `act`, prints the figures, and returns its last result. `prepare` runs before each sample, and is not timed. */
async function measure(label, limitMs, act, { samples = 1, prepare } = {}) {
  const times = [];
  let result;
  while (times.length < samples) {
    await prepare?.();
    const start = performance.now();
    result = await act();
    times.push(performance.now() - start);
  }
  const [worst, ms] = [Math.max(...times), (time) => `${number(time)} ms`];
  print(label, ms(median(times)), samples > 1 ? ms(worst) : "", limitMs ? ms(limitMs) : "", limitMs && worst > limitMs);
  return result;
}

/** Calls `act` with each number below `count`, several at a time. */
function concurrently(count, atOnce, act) {
  let next = 0;
  return Promise.all(
    range(atOnce).map(async () => {
      while (next < count) await act(next++);
    }),
  );
}

/**
 * Returns `run(true) / run(false)` for each pair of runs. The order within a pair alternates, so that a machine that
 * becomes slower or faster favors neither side.
 */
async function inPairs(run) {
  const ratios = [];
  for (const pair of range(PAIRS)) {
    const isFirst = pair % 2 === 1;
    const [first, second] = [await run(isFirst), await run(!isFirst)];
    ratios.push(isFirst ? first / second : second / first);
  }
  return ratios;
}

/** Runs `act` in a workspace, whose processes and files are then removed, also after an interrupt. */
async function within(workspace, act) {
  const interrupt = () => workspace.close().finally(() => process.exit(130));
  process.once("SIGINT", interrupt).once("SIGTERM", interrupt);
  try {
    await act(workspace);
  } finally {
    process.off("SIGINT", interrupt).off("SIGTERM", interrupt);
    await workspace.close();
  }
}

async function apply(cluster) {
  const declarations = range(INTERFACES).map((i) => `[[interface]]\nname = "${nameOf(i)}"\ntemplate = "feed"\n`);
  const file = cluster.write(
    "interfaces.toml",
    `[template.feed]
     stages = ["validate"]
     index_headers = ["MSH-10"]
     dead_letters_max = ${Math.max(DEAD_LETTERS, 100_000)}
     ${declarations.join("")}`,
  );
  const first = await measure("ordo apply", 15_000, () => cluster.json("apply", file));
  assert.equal(first.created, INTERFACES);
  const repeated = await measure("ordo apply, repeated", 15_000, () => cluster.json("apply", file));
  assert.equal(repeated.unchanged, INTERFACES);
}

/** Gives each interface an order that waits for its receiver and a dead letter, and floods a few with dead letters. */
async function fill(cluster, api) {
  await api.post("interface/update", { interface: HELD, settings: { on_failure: "halt" } });
  cluster.background("worker", "work", "--stage=validate", "--concurrency=10000");
  await concurrently(INTERFACES, 128, async (i) => {
    await api.send(nameOf(i), order(`C${i}`), { "Ordo-Key": `P${i}`, "Ordo-Headers": `MSH-10=C${i}` });
    await api.send(nameOf(i), order(`D${i}`).replace(/PID.*?\r/, ""));
  });
  await concurrently(FLOODED_INTERFACES, 2, (i) => {
    const count = Math.floor((DEAD_LETTERS - INTERFACES + i) / FLOODED_INTERFACES);
    const file = cluster.write(
      `flood-${i}`,
      range(count)
        .map((n) => `not HL7 ${n}\n`)
        .join(""),
    );
    return cluster.ordo("produce", nameOf(i), `--file=${file}`);
  });

  const laboratory = await freeAddress();
  const senders = range(WAITING_INTERFACES).map(
    (i) => `[[send]]\naddress = "${laboratory}"\ninterface = "${nameOf(INTERFACES - 1 - i)}"\n`,
  );
  await cluster.token("gateway", ["consumer"]);
  cluster.write(
    "gateway.toml",
    `cluster = ${JSON.stringify(cluster.addresses)}
     http = "${await freeAddress()}"
     credentials = { ca = "pki/ca.crt", token_file = "gateway.token" }
     ${senders.join("")}`,
  );
  cluster.background("gateway", "gateway", "--config=gateway.toml");
  await until("the dead letters and the outage", async () => {
    const { totals, problems } = await api.get("status");
    return totals.dead_letters === DEAD_LETTERS && outageOf(problems).interfaces === WAITING_INTERFACES;
  });
}

const outageOf = (problems) => problems.find((problem) => problem.kind === "destination_unreachable");

function expect(label, html, expected) {
  if (html.replaceAll("&#x2f;", "/").includes(expected)) return;
  console.error(`WRONG: ${label} does not show "${expected}"`);
  process.exitCode = 1;
}

/** The address of the link with an attribute, if the page has one. */
const linkOf = (html, attribute) =>
  html
    .match(new RegExp(`<a [^>]*${attribute}[^>]* href="([^"]*)"`))?.[1]
    .replaceAll("&#x2f;", "/")
    .replaceAll("&amp;", "&");

/** Continues a page of the message browser, as its script does, until it is full or the list ends. */
async function toEnd(session, loading) {
  let html = await loading;
  for (let onward; (onward = linkOf(html, 'id="continue"')); ) html = await session.get(onward);
  return html;
}

async function pages(session, problems, options) {
  async function page(label, load, expected, limitMs = PAGE_LIMIT_MS) {
    expect(label, await measure(label, limitMs, load, options), expected);
  }
  const get = (address, expected, limitMs) => page(address, () => session.get(address), expected, limitMs);
  const [flooded, last] = [nameOf(0), nameOf(INTERFACES - 1)];
  const outage = outageOf(problems).id;
  const [spread, flood] = problems
    .filter((it) => it.kind === "dead_letters")
    .sort((a, b) => b.interfaces - a.interfaces);

  await get("/", outage);
  await get("/topbar/health", "critical");
  await get("/interfaces", number(INTERFACES));
  await get("/interfaces?q=feed-99", nameOf(99).slice(-7));
  await get("/interfaces?sort=dead_letters&order=descending", flooded);
  await get(`/interfaces?sort=name&offset=${INTERFACES - 50}`, last);
  await get(`/interfaces?problem=${outage}`, number(WAITING_INTERFACES));
  await get(`/interface?name=${flooded}`, "validate");
  await get(`/message?interface=${flooded}&sequence=3`, "validate");
  await get("/dead-letters", `${number(DEAD_LETTERS)} dead letters`);
  await get(`/dead-letters?group=${spread.id}`, `${number(INTERFACES)} dead letters`);
  await get(`/dead-letters?group=${flood.id}`, `${number(flood.count)} dead letters`);
  await get(`/dead-letters?interface=${flooded}`, "dead letters in 1 interface");
  await get("/dead-letters?within=24h", flooded);
  await get("/holds", HELD);
  await get("/clients", "validate");
  await get("/audit", "token:benchmark");
  await get("/audit?actor=nobody", 'id="audit"');
  await get("/cluster", "Leader");

  const browse = (address, expected, label = address) =>
    page(label, () => toEnd(session, session.get(address)), expected);
  await browse("/messages?prefix=site-", "50 messages on this page");
  const older = linkOf(await toEnd(session, session.get("/messages")), 'rel="next"');
  await browse(older, "50 messages on this page", "/messages, second page");
  await browse("/messages?prefix=site-&outcome=cancelled", "No message found");
  const byControlId = { prefix: "site-", header: "MSH-10", value: "C0" };
  await page("messages with a control id", () => toEnd(session, session.post("/messages", byControlId)), flooded);

  async function searchToEnd(q) {
    let html = await session.post("/search", { q });
    while (html.includes("data-continue")) html = await session.get(`/search?id=${hidden(html, "id")}&after=${hidden(html, "after")}`);
    return html;
  }
  const controlId = `C${INTERFACES - 1}`;
  await page("search, first page", () => session.post("/search", { q: controlId }), 'id="results"');
  await page("search for a control id, to the end", () => searchToEnd(controlId), last);
  await page("search for a key, to the end", () => searchToEnd(`P${INTERFACES - 1}`), last);
  await page("search for a sequence, to the end", () => searchToEnd("#1"), flooded);
  await page("search without a hit, to the end", () => searchToEnd("nothing"), "No message found");

  const preview = (label, address) =>
    page(`preview: ${label}`, () => session.get(`/actions/${address}`), "Your reason");
  await preview("redrive all", "redrive?all=1");
  await preview("redrive the largest group", `redrive?group=${flood.id}`);
  await preview("discard a group on all interfaces", `discard?group=${spread.id}`);
  await preview("redrive one", `redrive?interface=${flooded}&sequence=3`);
  await preview("resume the laboratory's deliveries", `resume-delivery?problem=${outage}`);
  await preview("pause an interface", `pause?interface=${flooded}`);
  const selection = [["action", "redrive"], ...range(50).map((i) => ["letter", `${flooded}:${i + 2}:`])];
  await page("preview: redrive 50 selected", () => session.post("/actions/selected", selection), "Your reason");
  await page("editor", () => session.post(`/actions/edit?interface=${flooded}&sequence=3`), "not HL7 0");

  // Exports are not pages, and have no limit.
  options = { ...options, samples: 1 };
  await get("/interfaces.csv", last, 0);
  await get(`/dead-letters.csv?group=${spread.id}`, last, 0);
  await get("/audit.csv", last, 0);
}

/**
 * Waits until the nodes use little CPU time. After a change each samples its tables for some seconds, and here all three
 * do that on the cores that the leader needs.
 */
function idle(cluster) {
  const ticksOf = (node) => {
    const fields = readFileSync(`/proc/${node.process.pid}/stat`, "utf8").split(" ");
    return Number(fields[13]) + Number(fields[14]);
  };
  const ticks = () => cluster.nodes.reduce((sum, node) => sum + ticksOf(node), 0);
  return until("idle nodes", async () => {
    const before = ticks();
    await sleep(100);
    return ticks() - before <= 3;
  });
}

async function largeCluster(cluster) {
  await cluster.form();
  await apply(cluster);
  if (!["status", "audit", "pages"].some((part) => parts.includes(part))) return;
  const [url, token] = [await cluster.web(), await cluster.token("benchmark", ["admin"])];
  const api = new Api(url, token);
  await measure("(sending the messages)", 0, () => fill(cluster, api));

  // The leader keeps its survey of the interfaces for two seconds, or until an operator changes something.
  let window = 200_000;
  async function prepare() {
    await idle(cluster);
    await api.post("interface/update", { interface: nameOf(50), settings: { window: ++window } });
  }
  const uncached = { samples: SAMPLES, prepare };
  if (parts.includes("status")) {
    const { totals } = await measure("ordo status", 200, () => cluster.json("status"), uncached);
    assert.deepEqual([totals.interfaces, totals.dead_letters], [INTERFACES, DEAD_LETTERS]);
  }
  if (parts.includes("audit")) {
    const verdict = await measure("ordo audit verify", 15_000, () => cluster.ordo("audit", "verify"));
    assert.match(verdict, /^OK: .*\n$/);
  }
  if (parts.includes("pages"))
    await pages(await Session.logIn(url, token), (await api.get("status")).problems, uncached);
}

/** Consumes `count` sequences of an interface. */
async function drain(cluster, name, count) {
  const command = ["-c", 'exec "$0" --timeout=120 consume "$1" --count="$2" >/dev/null', ORDO, name, String(count)];
  const { status, stderr } = await cluster.run("sh", command, { environment: cluster.admin });
  assert.equal(status, 0, stderr);
}

/** Sends `count` messages to an interface and consumes them. Returns when each part of them had been accepted. */
async function pass(cluster, name, count, payloadOf) {
  const [partSize, times] = [Math.min(100_000, Math.ceil(count / 10)), []];
  async function produce() {
    for (let first = 0; first < count; first += partSize) {
      const lines = range(Math.min(partSize, count - first)).map((i) => payloadOf(first + i + 1));
      await cluster.produce(name, lines, "--raw");
      times.push(new Date().toISOString());
    }
  }
  await Promise.all([produce(), drain(cluster, name, count)]);
  return times;
}

/** The pages of one interface with many records. */
async function manyRecords(cluster, session) {
  // The example stage sets these headers, fails what is not HL7, and filters acknowledgments.
  const kept = ["--keep-header=control_id", "--keep-header=message_type", "--index-header=control_id"];
  await cluster.ordo("interface", "create", "ward", "--stage=validate", ...kept);
  const worker = cluster.background("worker", "work", "--stage=validate", "--concurrency=10000");
  // The newest two fifths are filtered. One of the first messages fails, and one among those.
  const [lastDelivered, failed] = [Math.floor(RECORDS * 0.6), [7, Math.floor(RECORDS * 0.8)]];
  const payloadOf = (n) => {
    if (failed.includes(n)) return `not HL7 ${n}`;
    return n <= lastDelivered ? order(`C${n}`) : order(`C${n}`).replace("ORM^O01", "ACK");
  };
  const send = () => pass(cluster, "ward", RECORDS, payloadOf);
  const times = await measure(`(sending ${number(RECORDS)} messages)`, 0, send);
  await cluster.kill(worker);

  async function page(label, load, expected) {
    const options = { samples: SAMPLES, prepare: () => idle(cluster) };
    const html = await measure(`browser: ${label}`, PAGE_LIMIT_MS, () => toEnd(session, load()), options);
    expect(label, html, expected);
    return html;
  }
  const list = (filters) => () => session.post("/messages", { interface: "ward", ...filters });
  const follow = (html, rel) => () => session.get(linkOf(html, `rel="${rel}"`));
  const full = "50 messages on this page";
  await page("first page", list({}), `<h2>${number(RECORDS)} messages`);
  const middle = await page("the middle, by its time", list({ before: times[times.length >> 1] }), full);
  const deep = await page("an older page from there", follow(middle, "next"), full);
  await page("back to the newer page", follow(deep, "prev"), full);
  await page("an old date", list({ from: times[0], before: times[1] }), full);
  await page("two failed, one among the filtered", list({ outcome: "failed" }), "<h2>2 messages");
  await page("an outcome that none has", list({ outcome: "cancelled" }), "No message found");
  await page("filtered", list({ outcome: "filtered" }), `#${RECORDS}<`);
  await page("delivered, behind the filtered", list({ outcome: "delivered" }), `#${lastDelivered}<`);
  const toDefault = list({ outcome: "delivered", destination: "default" });
  await page("delivered to one destination, behind the filtered", toDefault, `#${lastDelivered}<`);
  await page("an old control id", list({ header: "control_id", value: "C9" }), "#9<");
}

/** Searches all payloads of an interface for its oldest message. */
async function manyPayloads(cluster, session) {
  await cluster.ordo("interface", "create", "kept", "--keep-payload=1d");
  const payloadOf = (n) => `${order(`C${n}X`)}NTE|1||${randomBytes(512).toString("hex")}`.slice(0, 1023) + "\r";
  await measure(`(sending ${number(PAYLOADS)} payloads)`, 0, () => pass(cluster, "kept", PAYLOADS, payloadOf));
  for (const payload of ["PC1X", "PID-3.1=PC1X", "OBR-2~oc1x"]) {
    const rates = [];
    while (rates.length < SAMPLES) {
      await idle(cluster);
      const start = performance.now();
      const html = await toEnd(session, session.post("/messages", { interface: "kept", payload }));
      rates.push((PAYLOADS * 1000) / (performance.now() - start));
      expect(`the search for ${payload}`, html, "<h2>1 message<");
    }
    const figures = [median(rates), Math.min(...rates), PAYLOADS_PER_SECOND_MIN].map(number);
    print(`browser: search for ${payload} (messages/s)`, ...figures, Math.min(...rates) < PAYLOADS_PER_SECOND_MIN);
  }
}

/** Compares the throughput of an interface that keeps three headers with that of one that keeps none. */
async function keptHeaders(cluster) {
  const headers = ["MSH-10=C1234567", "MSH-9=ORM^O01", "PID-3.1=P1234567"];
  const payloads = range(MESSAGES).map((n) => order(`C${n}`));
  const file = cluster.write("orders", payloads.join("\n"));
  let runs = 0;

  async function run(keeps) {
    const name = `run-${++runs}`;
    const kept = keeps ? headers.map((header) => `--keep-header=${header.split("=")[0]}`) : [];
    await cluster.ordo("interface", "create", name, ...kept);
    await idle(cluster);
    const start = performance.now();
    const produce = ["produce", name, `--file=${file}`, "--raw", ...headers.map((header) => `--header=${header}`)];
    await Promise.all([cluster.ordo(...produce), drain(cluster, name, MESSAGES)]);
    const rate = (MESSAGES * 1000) / (performance.now() - start);
    print(`one interface, ${keeps ? "three kept headers" : "no kept header"} (messages/s)`, number(rate), "", "");
    return rate;
  }

  const ratios = await inPairs(run);
  print("throughput with kept headers / without", median(ratios).toFixed(2), Math.min(...ratios).toFixed(2), "");
}

async function browser(cluster) {
  await cluster.form();
  const session = await Session.logIn(await cluster.web(), await cluster.token("benchmark", ["admin"]));
  await keptHeaders(cluster);
  await manyRecords(cluster, session);
  await manyPayloads(cluster, session);
}

async function dev(workspace) {
  for (const label of ["ordo dev, first start", "ordo dev, second start"]) {
    const { process: child, web } = await measure(label, 2_000, () => startDev(workspace, "dev"));
    const { status } = await new Api(`http://${web}`).call("POST", "interfaces", { json: { name: "kept" } });
    assert.equal(status, label.includes("first") ? 201 : 409);
    child.kill("SIGTERM");
    assert.deepEqual(await once(child, "exit"), [0, null]);
  }
}

/** Compares the throughput of `ordo bench` with and without ten open consoles. */
async function consoles(cluster) {
  await cluster.form();
  const [url, token] = [await cluster.web(), await cluster.token("benchmark", ["admin"])];
  const addresses = ["/", "/", "/", "/", "/interfaces", "/interfaces", "/dead-letters", "/holds", "/clients", "/audit"];
  const sessions = await Promise.all(addresses.map(() => Session.logIn(url, token)));
  let refreshes = 0;

  async function run(hasConsoles) {
    const closing = new AbortController();
    // Spread over the script's interval, so that no two refreshes coincide and share their work.
    const open = (hasConsoles ? sessions : []).map(async (session, i) => {
      await sleep(i * 400);
      const count = await session.keepOpen(addresses[i], closing.signal);
      refreshes += count;
    });
    const bench = cluster.json("bench", "--existing", `--interfaces=${INTERFACES}`, `--messages=${MESSAGES}`);
    const [report] = await Promise.all([bench.finally(() => closing.abort()), ...open]);
    assert.ok(report.ok);
    print(`ordo bench, ${hasConsoles ? "ten consoles" : "no console"} (messages/s)`, number(report.e2e_msgs_s), "", "");
    return report.e2e_msgs_s;
  }

  const costs = (await inPairs(run)).map((ratio) => 1 - ratio);
  const percent = (cost) => `${(cost * 100).toFixed(1)}%`;
  const label = `cost of ten consoles (${number(refreshes)} refreshes)`;
  print(label, percent(median(costs)), percent(Math.max(...costs)), "5%", median(costs) > 0.05);
}

console.log(
  `${ORDO} on ${availableParallelism()} cores: ${number(INTERFACES)} interfaces, ${number(DEAD_LETTERS)} dead letters`,
);
print("", "median", "worst", "limit");
if (parts.some((part) => !["browser", "dev", "consoles"].includes(part))) await within(new Cluster(), largeCluster);
if (parts.includes("browser")) await within(new Cluster(), browser);
if (parts.includes("dev")) await within(new Workspace(), dev);
if (parts.includes("consoles")) await within(new Cluster(), consoles);
