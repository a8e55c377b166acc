// Measures the whole-cluster commands and the console on three nodes with TLS and roles, all on this machine.
//
//     node tests/web/benchmark.js [apply | status | audit | pages | dev | consoles]...
//
// A figure beyond its limit is marked, but only a wrong result makes the exit status nonzero.

import assert from "node:assert/strict";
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
/** Messages in a run of `ordo bench`, and the number of runs with and without consoles. */
const MESSAGES = size("MESSAGES", 400_000, 1);
const PAIRS = size("PAIRS", 4, 1);

const FLOODED_INTERFACES = 10;
/** The last interfaces send to a laboratory that is down. */
const WAITING_INTERFACES = Math.floor(INTERFACES / 50);
const PAGE_LIMIT_MS = 300;

const PARTS = ["apply", "status", "audit", "pages", "dev", "consoles"];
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

async function pages(session, problems, options) {
  async function page(label, load, expected, limitMs = PAGE_LIMIT_MS) {
    const html = await measure(label, limitMs, load, options);
    if (html.replaceAll("&#x2f;", "/").includes(expected)) return;
    console.error(`WRONG: ${label} does not show "${expected}"`);
    process.exitCode = 1;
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

  async function searchToEnd(q) {
    let html = await session.post("/search", { q });
    while (html.includes("data-continue")) html = await session.get(`/search?id=${hidden(html, "id")}`);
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

  // The order within a pair alternates, so that a machine that becomes slower or faster favors neither side.
  const costs = [];
  for (const pair of range(PAIRS)) {
    const isFirst = pair % 2 === 1;
    const [first, second] = [await run(isFirst), await run(!isFirst)];
    costs.push(1 - (isFirst ? first / second : second / first));
  }
  const percent = (cost) => `${(cost * 100).toFixed(1)}%`;
  const label = `cost of ten consoles (${number(refreshes)} refreshes)`;
  print(label, percent(median(costs)), percent(Math.max(...costs)), "5%", median(costs) > 0.05);
}

console.log(
  `${ORDO} on ${availableParallelism()} cores: ${number(INTERFACES)} interfaces, ${number(DEAD_LETTERS)} dead letters`,
);
print("", "median", "worst", "limit");
if (parts.some((part) => !["dev", "consoles"].includes(part))) await within(new Cluster(), largeCluster);
if (parts.includes("dev")) await within(new Workspace(), dev);
if (parts.includes("consoles")) await within(new Cluster(), consoles);
