// The HTTP API of `ordo web`, in front of a cluster that requires TLS and roles.

import assert from "node:assert/strict";
import { createHash, randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { after, before, test } from "node:test";

import { Api, problem } from "./support/api.js";
import { Cluster, STABLE_LEADER } from "./support/cluster.js";
import { startDev } from "./support/dev.js";
import { order } from "./support/hl7.js";
import { until } from "./support/processes.js";

const PYTHON = process.env.ORDO_TEST_PYTHON;
assert.ok(PYTHON, "ORDO_TEST_PYTHON must name a Python with schemathesis; `tests/run web` installs one");

const cluster = new Cluster();
/** Every response to the tests' own calls. They are checked against the document at the end. */
const responses = [];
let admin, producer, viewer, document, operations;

const create = (name, settings) => admin.post("interfaces", { name, settings });
const show = (name) => admin.get("interface", { interface: name });
const pluck = (rows, field) => rows.map((row) => row[field]);

/** Receives that many messages, and returns their payloads. */
async function consume(name, count) {
  return (await cluster.ordo("consume", name, `--count=${count}`)).trim().split("\n");
}

async function client(name, roles, prefix) {
  return admin.as(await cluster.token(name, roles, prefix));
}

before(async () => {
  // On a busy machine an election, or a call that times out, would be a status 503 or 504.
  await cluster.form(STABLE_LEADER);
  const url = await cluster.web({ timeout: 120, log: "info,ordo_web=debug", more: 'allowed_hosts = ["ordo.test"]' });
  admin = new Api(url, await cluster.token("admin", ["admin"]), responses);
  producer = await client("producer", ["producer"]);
  viewer = await client("viewer", ["viewer"]);
  cluster.background("validator", "work", "--stage=validate");
  document = await admin.as().get("/api/openapi.json");
  operations = Object.entries(document.paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({ path, method: method.toUpperCase(), ...operation })),
  );
});

after(() => cluster.close());

test("a message is accepted once for each Idempotency-Key", async () => {
  await create("once");
  const headers = { "Idempotency-Key": "order-1" };
  const first = await producer.send("once", "a", headers);
  assert.deepEqual(first, { message_id: "1e226d15-7ac0-5e73-9d37-aa851adc3cbe", sequence: 1, duplicate: false });
  assert.deepEqual(await producer.send("once", "a", headers), { ...first, duplicate: true });
  assert.equal(problem(await producer.offer("once", "other", headers), 409, "CONFLICTING_PAYLOAD").sequence, 1);

  const id = randomUUID();
  const racing = await Promise.all([1, 2, 3, 4].map(() => producer.send("once", "b", { "Idempotency-Key": id })));
  for (const answer of racing) assert.deepEqual([answer.message_id, answer.sequence], [id, 2]);
  assert.deepEqual(pluck(racing, "duplicate").sort(), [false, true, true, true]);

  await producer.send("once", "c");
  await producer.send("once", "c");
  assert.deepEqual(await consume("once", 4), ["a", "b", "c", "c"]);
});

test("a numbered message may not leave a gap", async () => {
  await create("numbered");
  const numbered = (n) => ({ "Idempotency-Key": `n${n}`, "Ordo-Producer": "his", "Ordo-Producer-Sequence": n });
  const his = { interface: "numbered", producer: "his" };
  await producer.send("numbered", "a", numbered(1));
  const gap = problem(await producer.offer("numbered", "c", numbered(3)), 409, "PRODUCER_GAP");
  assert.equal(gap.expected_producer_sequence, 2);
  await admin.post("producer-sequence", { ...his, from: 1, to: 2 });
  await producer.send("numbered", "c", numbered(3));
  assert.deepEqual(await producer.get("producer-sequence", his), { producer_sequence: 3 });
});

test("back-pressure is 429 with Retry-After, and the repeated request is accepted", async () => {
  await create("narrow", { window: 1, stages: [{ name: "idle" }] });
  await producer.send("narrow", "a");
  const offer = () => producer.offer("narrow", "b", { "Idempotency-Key": "b" });
  const change = (settings) => admin.post("interface/update", { interface: "narrow", settings });
  async function refused(reason) {
    const response = await offer();
    const { retry_after_ms } = problem(response, 429, reason);
    assert.equal(response.headers["retry-after"], String(Math.max(1, Math.ceil(retry_after_ms / 1000))));
  }
  await refused("WINDOW_FULL");
  await change({ window: 2, paused: true });
  await refused("PAUSED");
  problem(
    await producer.call("POST", "orders", { json: { interface: "narrow", order_id: randomUUID() } }),
    429,
    "PAUSED",
  );
  await change({ paused: false });
  const { status, body } = await offer();
  assert.deepEqual([status, body.sequence, body.duplicate], [200, 2, false]);
});

test("traceparent reaches the worker and the consumer, and a repetition may have another", async () => {
  await create("traced", { stages: [{ name: "trace" }] });
  const span = (digit) => `00-${"a1".repeat(16)}-${digit.repeat(16)}-01`;
  const send = (traceparent) =>
    producer.send("traced", "a", { "Idempotency-Key": "a", traceparent, tracestate: "h=1" });
  await send(span("1"));
  assert.equal((await send(span("2"))).duplicate, true);
  const record = (file) => `--exec=echo "$TRACEPARENT $TRACESTATE" >${file}`;
  cluster.background("tracer", "work", "--stage=trace", record("worked"));
  await cluster.ordo("consume", "traced", "--count=1", record("consumed"));
  for (const file of ["worked", "consumed"])
    assert.equal(readFileSync(cluster.path(file), "utf8"), `${span("1")} h=1\n`);
});

test("an order becomes one message, also if every call is repeated", async () => {
  await create("parts");
  const [kept, dropped] = [1, 2].map(() => ({ interface: "parts", order_id: randomUUID() }));
  async function twice(path, json) {
    const first = await producer.post(path, json);
    assert.deepEqual(await producer.post(path, json), first);
    return first;
  }
  await twice("orders", kept);
  await twice("orders", dropped);
  const items = [
    { key: "a", payload: "first" },
    { key: "b", payload_base64: btoa("second") },
  ];
  assert.equal((await twice("order/items", { ...kept, items })).items, 2);
  assert.deepEqual(pluck((await admin.get("order/items", kept)).items, "key"), ["a", "b"]);
  const unfinished = async () => pluck((await admin.get("orders", { interface: "parts" })).orders, "order");
  assert.deepEqual(await unfinished(), [kept.order_id, dropped.order_id].sort());

  problem(await producer.call("POST", "order/finish", { json: { ...kept, items: 3 } }), 409);
  const digest_base64 = createHash("sha256").update("firstsecond").digest("base64");
  assert.deepEqual(await twice("order/finish", { ...kept, items: 2, digest_base64 }), { sequence: 1 });
  assert.deepEqual(await producer.post("order/abandon", kept), { sequence: 1 });
  assert.deepEqual(await twice("order/abandon", dropped), { sequence: 0 });
  assert.deepEqual(await unfinished(), []);
  assert.match(await cluster.ordo("consume", "parts", "--count=1"), /first.*second/s);
});

test("a watch continues after Last-Event-ID, and ends with a problem when its token is revoked", async () => {
  await create("watched");
  const watcher = await client("watcher", ["viewer"], "watched");
  const first = await watcher.watch({ prefix: "watched" });
  const { message_id } = await producer.send("watched", "a");
  await consume("watched", 1);
  const { id, data } = await first.next();
  assert.deepEqual([data.kind, data.sequence, data.message_id], ["delivered", 1, message_id]);
  first.close();

  for (const payload of ["b", "c"]) await producer.send("watched", payload);
  await consume("watched", 2);
  const second = await watcher.watch({ prefix: "watched", after: "0" }, { "Last-Event-ID": id });
  const [b, c] = [await second.next(), await second.next()];
  assert.deepEqual([b.data.sequence, c.data.sequence], [2, 3]);
  const third = await watcher.watch({ prefix: "watched" }, { "Last-Event-ID": b.id });
  assert.deepEqual((await third.next()).data, c.data);
  third.close();
  problem(await watcher.call("GET", "watch", { query: { prefix: "watched", after: "no cursor" } }), 400);
  problem(await watcher.call("GET", "watch", { query: { prefix: "watched", after: "999999999.1" } }), 400);

  assert.deepEqual(await admin.post("token/revoke", { name: "watcher" }), { changed: true });
  const last = await second.next();
  assert.deepEqual([last.event, last.data.status], ["problem", 401]);
  assert.equal(await second.next(), undefined);
});

test("every error is a problem, and repeats no contents", async () => {
  await create("small", { payload_bytes_max: 8 });
  const post = (path, options) => admin.call("POST", path, options);
  const json = { "content-type": "application/json" };
  const field = async (response) => problem(await response, 400, "INVALID_FIELD").errors[0].field;
  assert.equal(
    await field(post("interfaces", { json: { name: "a", settings: { window: "PATIENT" } } })),
    "settings.window",
  );
  assert.equal(await field(post("interfaces", { json: { name: "a b" } })), "name");
  assert.equal(await field(post("interfaces", { body: "{", headers: json })), "body");
  assert.equal(await field(post("interfaces/update", { json: { prefix: "", settings: { paused: true } } })), "prefix");
  assert.equal(await field(admin.call("GET", "interfaces", { query: { limit: -1 } })), "limit");
  assert.equal(await field(admin.offer("small", "a", { "Ordo-Key": "hex:PATIENT" })), "Ordo-Key");
  const anonymous = await admin.as().call("GET", "interfaces");
  problem(anonymous, 401, "UNAUTHENTICATED");
  assert.match(anonymous.headers["www-authenticate"], /^Bearer/);
  problem(await admin.as("PATIENT").offer("small", "a"), 401, "UNAUTHENTICATED");
  problem(await admin.call("GET", "nothing"), 404);
  problem(await admin.offer("nothing", "PATIENT"), 404, "UNKNOWN_INTERFACE");
  const method = await admin.call("PUT", "interface");
  problem(method, 405);
  assert.deepEqual(method.headers.allow.split(",").sort(), ["DELETE", "GET", "HEAD"]);
  problem(await post("interfaces", { json: { name: "small", settings: { window: 7 } } }), 409);
  problem(await admin.offer("small", "PATIENT PATIENT", { "Ordo-Key": "PATIENT" }), 413, "TOO_LARGE");
  problem(await post("interfaces", { json: { name: "a".repeat(256 << 10) } }), 413);
  problem(await post("interfaces", { body: "name=PATIENT" }), 415);

  const log = cluster.log(`web-${new URL(admin.url).port}`);
  assert.match(log, /\/api\/v1\/messages/);
  for (const text of [log, ...pluck(responses, "text")]) {
    assert.ok(!text.includes("PATIENT") && !text.includes(admin.token), text);
  }
});

test("a caller has its own roles, and the audit trail names it", async () => {
  for (const name of ["ward/a", "elsewhere"]) await create(name, { indexed_headers: ["MSH-10"] });
  const [operator, reader] = [
    await client("operator", ["operator"], "ward/"),
    await client("reader", ["reader"], "ward/"),
  ];
  const pause = (name) => ({
    json: { interface: name, settings: { paused: true } },
    headers: { "Ordo-Why": "ticket 7" },
  });
  const message = { interface: "ward/a", sequence: 1 };
  await producer.send("ward/a", "contents", { "Ordo-Key": "P7", "Ordo-Headers": "MSH-10=47%2611" });
  const start = (await cluster.audit()).length;

  for (const denied of [
    await viewer.offer("ward/a", "a"),
    await viewer.call("POST", "interface/update", pause("ward/a")),
    await viewer.call("POST", "interfaces/update", { json: { all: true, settings: { paused: true } } }),
    await producer.call("GET", "interfaces"),
    await operator.call("POST", "interface/update", pause("elsewhere")),
    await operator.call("GET", "message/contents", { query: message }),
    await operator.call("GET", "tokens"),
  ]) {
    problem(denied, 403, "PERMISSION_DENIED");
  }
  assert.deepEqual(pluck((await operator.get("interfaces")).interfaces, "name"), ["ward/a"]);
  assert.equal((await operator.get("caller")).identity, "token:operator");
  assert.doesNotMatch(JSON.stringify(await viewer.get("message", message)), /P7|47&11/);

  await operator.expect("POST", "interface/update", pause("ward/a"));
  const { payload, key, headers } = await reader.get("message/contents", message);
  assert.deepEqual([payload, key, headers], ["contents", "P7", { "MSH-10": "47&11" }]);
  assert.deepEqual(pluck((await reader.post("messages/search", { text: "47&11" })).hits, "interface"), ["ward/a"]);
  const rows = (await cluster.audit()).slice(start).filter((row) => row.action !== "denied");
  assert.deepEqual(
    rows.map((row) => [row.actor, row.action, row.why]),
    [
      ["token:operator", "pause", "ticket 7"],
      ["token:reader", "read", ""],
      ["token:reader", "search", ""],
    ],
  );
  const listed = await admin.get("audit", { actor: "token:operator", action: "pause" });
  assert.deepEqual(pluck(listed.rows, "number"), [rows[0].number]);
});

test("messages are listed, searched, exported and downloaded, and a viewer gets no contents", async () => {
  const settings = { kept_headers: ["MSH-10"], keep_payload_hours: 1, keep_original: true };
  assert.deepEqual((await create("listed", settings)).kept_headers, ["MSH-10"]);
  const payload = (name) => Buffer.from(`MSH|^~\\&|A|B|C|D|||ORM^O01|1|P|2.5||||||8859/1\rPID|||7||${name}\r`, "latin1");
  await producer.send("listed", payload("Müller"), { "Ordo-Headers": "MSH-10=%3DC1" });
  await producer.send("listed", payload("Meier"), { "Ordo-Headers": "MSH-10=C2" });
  const list = (caller, more) => caller.post("messages/list", { interface: "listed", ...more });

  const newest = await list(admin, { limit: 1, count: true, outcome: "waiting" });
  assert.deepEqual(newest.columns, [{ header: "MSH-10", title: "Control id" }]);
  assert.deepEqual([pluck(newest.messages, "headers"), newest.matches], [[{ "MSH-10": "C2" }], 2]);
  const older = await list(admin, { outcome: "waiting", cursor: newest.older_cursor });
  assert.deepEqual(pluck(older.messages, "sequence"), [1]);
  assert.deepEqual(pluck((await list(admin, { payload_field: "PID-5=Müller" })).messages, "sequence"), [1]);

  const counts = await viewer.get("messages/counts", { interface: "listed", zone: "Asia/Kathmandu" });
  assert.deepEqual([counts.total.accepted, counts.periods.length, counts.total.from_ms % 3_600_000], [2, 7, 900_000]);

  const exported = (more) => admin.call("POST", "messages/export", { json: { interface: "listed", ...more } });
  const cut = await exported({ limit: 1 });
  assert.match(cut.text, /"C2".*\r\n"This file is cut off: older/);
  assert.match((await exported({ cursor: cut.headers["ordo-older-cursor"] })).text, /"'=C1"/);
  const workbook = await admin.call("POST", "messages/export-xlsx", { json: { interface: "listed" } });
  assert.ok(workbook.bytes.includes("xl/worksheets/sheet1.xml"));

  const query = { interface: "listed", sequence: 1 };
  const file = await admin.call("GET", "message/payload", { query });
  assert.deepEqual(file.bytes, payload("Müller"));
  assert.equal((await admin.get("message/contents", { ...query, part: "original" })).headers["MSH-10"], "=C1");

  const masked = await list(viewer);
  assert.deepEqual(pluck(masked.messages, "withheld"), [true, true]);
  assert.deepEqual(pluck(masked.messages, "headers"), [{}, {}]);
  for (const denied of [
    await viewer.call("POST", "messages/list", { json: { interface: "listed", payload_text: "Meier" } }),
    await viewer.call("POST", "messages/export", { json: { interface: "listed", key: "7" } }),
    await viewer.call("GET", "message/payload", { query }),
  ]) {
    problem(denied, 403, "PERMISSION_DENIED");
  }
  const cleared = await admin.post("interface/update", { interface: "listed", settings: { kept_headers: [] } });
  assert.deepEqual(cleared.kept_headers, []);
});

test("the server's own certificate grants nothing, even if it is an admin's", async () => {
  const more = 'credentials.certificate = "pki/admin.crt"\ncredentials.key = "pki/admin.key"';
  const server = new Api(await cluster.web({ timeout: 120, more }));
  await create("guarded");
  const nobody = await cluster.token("nobody", []);
  const unknown = nobody.slice(0, -8) + admin.token.slice(-8);
  for (const [token, status] of [
    [undefined, 401],
    [unknown, 401],
    [nobody, 403],
  ]) {
    const caller = server.as(token);
    problem(await caller.call("GET", "interfaces"), status);
    problem(await caller.call("POST", "tokens", { json: { name: "more", valid_for_ms: 60_000 } }), status);
    problem(await caller.offer("guarded", "a"), status);
    problem(await caller.call("GET", "watch", { query: { seconds: 1 } }), status);
  }
  assert.match((await server.call("GET", "/interfaces")).headers.location, /^\/login/);
  assert.equal((await server.as(viewer.token).get("caller")).identity, "token:viewer");
  assert.equal((await server.as(producer.token).send("guarded", "a")).sequence, 1);
});

/** Checks that requests for another host, or from another origin, are refused and change nothing. */
async function checkOrigins(api) {
  const { origin, port } = new URL(api.url);
  const json = { name: "origin" };
  for (const headers of [
    { host: `other.test:${port}` },
    { host: `other.test:${port}`, origin: `http://other.test:${port}` },
    { origin: "http://other.test" },
    { origin: "http://127.0.0.1:1" },
    { origin: "null" },
    { "sec-fetch-site": "cross-site" },
  ]) {
    const response = await api.call("POST", "interfaces", { json, headers });
    problem(response, 403);
    assert.equal(response.headers["access-control-allow-origin"], undefined);
    for (const path of ["interfaces", "/"]) problem(await api.call("GET", path, { headers }), 403);
  }
  problem(await api.call("GET", "interface", { query: { interface: "origin" } }), 404);
  await api.post("interfaces", json, { origin, "sec-fetch-site": "same-origin" });
  await api.expect("GET", "interfaces", { headers: { host: `localhost:${port}` } });
}

test("Host and Origin are checked", async () => {
  await checkOrigins(admin);
  await admin.expect("GET", "interfaces", { headers: { host: "ordo.test" } });
});

test("`ordo dev` needs no token, and checks Host and Origin too", async () => {
  const dev = await startDev(cluster, "dev");
  await checkOrigins(new Api(`http://${dev.web}`));
  await cluster.kill(dev.process);
});

test("interfaces are applied, exported, changed and deleted", async () => {
  const apply = (body, query) =>
    admin.call("POST", "interfaces/apply", { query: { format: "csv", prefix: "code/", ...query }, body });
  const file = "name,window\ncode/..,5\ncode/b,5\n";
  assert.match(problem(await apply(`${file}code/c,many\n`), 400).detail, /line 4/);
  assert.equal((await apply(file, { dry_run: true })).body.created, 2);
  assert.equal((await apply(file)).body.created, 2);
  for (const format of ["csv", "toml"]) {
    const exported = await admin.get("interfaces/export", { format, prefix: "code/" });
    assert.equal((await apply(exported, { format })).body.unchanged, 2);
  }
  assert.equal((await admin.post("interfaces/update", { prefix: "code/", settings: { paused: true } })).updated, 2);
  assert.deepEqual(await show("code/.."), await cluster.json("interface", "show", "code/.."));
  await admin.expect("DELETE", "interface", { query: { interface: "code/.." } });
  assert.deepEqual(pluck((await admin.get("interfaces", { prefix: "code/", state: "paused" })).interfaces, "name"), [
    "code/b",
  ]);
  const released = await admin.post("interfaces/release", { prefix: "code/", ingest: true });
  assert.deepEqual([released.interfaces, released.ingest_released], [1, 0]);
});

test("dead letters are found, edited, redriven and discarded", async () => {
  const of = { interface: "poison" };
  await create("poison", { stages: [{ name: "validate" }] });
  for (const payload of ["a", "b", "c", "d"]) await producer.send("poison", payload);
  const count = async () => (await viewer.post("dead-letters/summary", of)).dead_letters;
  await until("the dead letters", async () => (await count()) === 4);
  const { problems } = await viewer.get("status", { prefix: "poison" });
  const filter = { group: problems.find((it) => it.kind === "dead_letters").dead_letter_group };
  assert.equal((await viewer.post("dead-letters/search", { ...of, filter })).dead_letters.length, 4);
  assert.equal((await admin.get("dead-letter", { ...of, sequence: 1 })).payload, "a");
  assert.equal((await viewer.get("dead-letter", { ...of, sequence: 1 })).withheld, true);

  const edit = { payload: order("fixed"), headers: {} };
  assert.equal((await admin.post("dead-letter/redrive", { ...of, sequence: 1, edit })).sequence, 5);
  assert.match(await cluster.ordo("consume", "poison", "--count=5"), /\|fixed\|/);
  assert.deepEqual(pluck((await viewer.get("message/history", { ...of, origin: 1 })).messages, "sequence"), [1, 5]);
  await admin.post("dead-letter/discard", { ...of, sequence: 2 });
  assert.equal((await admin.post("dead-letters/redrive", { ...of, filter, dry_run: true })).total.at_tail, 2);
  assert.equal((await admin.post("dead-letters/discard", { prefix: "poison", filter })).total.changed, 2);
  assert.equal(await count(), 0);
  assert.equal((await admin.get("audit/account", of)).problem, null);
});

test("holds are explained and resolved", async () => {
  const stages = [{ name: "validate" }];
  await create("hold/head", { stages, on_failure: "halt" });
  await create("hold/key", { stages, hold_key: true });
  for (const name of ["hold/head", "hold/key"]) await producer.send(name, "poison", { "Ordo-Key": "P1" });
  const list = async () => (await admin.post("holds/search", { prefix: "hold/" })).holds;
  await until("the holds", async () => (await list()).length === 2);
  const [head, key] = await list();
  const of = { interface: "hold/head" };
  assert.deepEqual(
    await admin.get("interface/why", of).then(Object.keys),
    Object.keys(await cluster.json("why", "hold/head")),
  );
  assert.equal((await viewer.get("interface/pipeline", of)).stages[0].failed, 1);

  const skip = { ...of, sequence: head.sequence, decision: "skip" };
  problem(await admin.call("POST", "message/resolve", { json: { ...skip, turn: head.turn + 1 } }), 409);
  assert.equal((await admin.post("message/resolve", { ...skip, turn: head.turn })).released, 1);
  await admin.post("key/resolve", { interface: "hold/key", generation: key.generation, decision: "skip" });
  assert.deepEqual(await list(), []);

  await producer.send("hold/head", "poison");
  const problems = async () => (await viewer.get("status", { prefix: "hold/" })).problems;
  const { id } = await until("the problem", async () => (await problems()).find((it) => it.kind === "head_held"));
  assert.equal((await admin.post("holds/resolve", { problem: id, decision: "skip" })).outcome.resolved, 1);
  assert.deepEqual(await list(), []);
});

test("deliveries are resumed, skipped, canceled and repeated", async () => {
  const of = { interface: "lab", destination: "default" };
  await create("lab", { keep_payload_hours: 1, destinations: [{ name: "default", on_failure: "halt" }] });
  for (const payload of ["a", "b", "c", "d"]) await producer.send("lab", payload);
  const rejecting = cluster.background("rejecting", "consume", "lab", "--exec=exit 65");
  const held = () => until("the hold", async () => (await admin.post("holds/search", { prefix: "lab" })).holds[0]);
  await admin.post("delivery/resume", { ...of, turn: (await held()).turn });
  await held();
  assert.equal((await admin.post("deliveries/resume", { prefix: "lab" })).outcome.resumed, 1);
  const { turn } = await held();
  assert.ok((await viewer.get("clients", { kind: "consumer" })).consumers > 0);
  await cluster.kill(rejecting);

  await admin.post("delivery/skip", { ...of, sequence: 1, turn });
  assert.equal((await admin.post("delivery/received", { ...of, through_sequence: 2 })).checkpoint, 2);
  assert.equal((await admin.post("message/cancel", { ...of, sequence: 3 })).sequence, 3);
  assert.equal((await consume("lab", 2)).at(-1), "d");
  const { epoch } = (await show("lab")).destinations[0];
  await admin.post("delivery/note", { ...of, sequence: 4, epoch, code: "AE", text: "a late reply" });
  assert.match(JSON.stringify(await admin.get("message", { interface: "lab", sequence: 4 })), /a late reply/);
  assert.deepEqual(await admin.post("delivery/dismiss", of), { dismissed: 1, left: 0 });
  await admin.post("messages/resend", { ...of, from_sequence: 4, through_sequence: 4 });
  assert.deepEqual(await consume("lab", 1), ["d"]);
  const again = { interface: "lab", destinations: [of.destination], sequences: [4] };
  assert.deepEqual((await admin.post("messages/reprocess", again)).already_delivered, [1]);
  assert.deepEqual(await consume("lab", 1), ["d"]);
  const edit = { ...again, edit: { payload: "edited", headers: {} } };
  const { plan_id } = await admin.post("messages/repair", { ...edit, dry_run: true });
  for (const before of [0, 1]) assert.equal((await admin.post("messages/repair", { ...edit, plan_id })).sent_before, before);
  assert.deepEqual(await consume("lab", 1), ["edited"]);
  const undo = await admin.post("messages/repair", { ...again, edit: { from_original: true } });
  assert.deepEqual([undo.steps, undo.findings[0].reason], [[], "edited"]);
  const repaired = { interface: again.interface };
  const [{ first_sequence }] = (await admin.post("messages/repair", again)).steps;
  await admin.post("message/cancel", { ...repaired, sequence: first_sequence, destination: "default" });
  const open = await until("the difference", async () => {
    const now = await admin.post("interface/open-repair", repaired);
    return now.interfaces[0].phase === "differs" && now;
  });
  assert.equal(open.interfaces[0].differences[0].kind, "withdrawn");
  assert.deepEqual((await admin.post("interface/open-repair", { ...repaired, accept: open.plan_id })).interfaces, []);
});

test("an interface starts held at a sequence, and is switched back and over", async () => {
  const of = { interface: "move/a" };
  const at = { ...of, destination: "default" };
  const refused = async (path, json, ...expected) => problem(await admin.call("POST", path, { json }), ...expected);
  const hold = async () => (await show("move/a")).destinations[0].operator_hold;
  const created = await admin.post("interfaces", { name: "move/a", held: true, first_sequence: 101 });
  assert.deepEqual([created.first_sequence, created.destinations[0].operator_hold.reason], [101, "created held"]);
  await refused("interface/first-sequence", { ...of, first_sequence: 1e14 + 1 }, 400, "INVALID_FIELD");
  await admin.post("interface/first-sequence", { ...of, first_sequence: 5001 });
  assert.equal((await producer.send("move/a", "a")).sequence, 5001);
  await refused("interface/first-sequence", { ...of, first_sequence: 6001 }, 400);

  await admin.call("POST", "delivery/resume", { json: at });
  assert.equal((await admin.post("deliveries/resume", { prefix: "move/" })).operator_holds, 1);
  assert.equal((await admin.post("holds/search", { prefix: "move/" })).operator_held, 1);
  const { turn } = (await show("move/a")).destinations[0];
  assert.deepEqual((await admin.post("delivery/end-hold", { ...at, turn })).destinations, ["default"]);
  assert.deepEqual((await admin.post("delivery/hold", { ...of, reason: "downtime" })).destinations, ["default"]);
  assert.deepEqual((await admin.post("delivery/hold", { ...of, reason: "again" })).destinations, ["default"]);
  assert.deepEqual((await admin.post("delivery/end-hold", { ...of, reason: "again" })).destinations, ["default"]);
  await refused("delivery/end-hold", { ...at, turn }, 409, "STALE");
  assert.equal((await hold()).reason, "downtime");
  await admin.post("delivery/end-hold", of);
  assert.deepEqual(await consume("move/a", 1), ["a"]);

  const control = (action, more) => ({ prefix: "move/", action, ...more });
  await refused("interface/switch-back", of, 409, "NOT_DRAINED");
  for (const dry_run of [true, false]) await refused("interfaces/control", control("switch_back", { dry_run }), 409);
  await admin.post("interface/update", { ...of, settings: { draining: true } });
  assert.equal((await admin.post("interface/switch-back", of)).interface.forwarding, true);
  assert.equal((await admin.post("interface/switch-back", of)).changed, false);
  assert.deepEqual(pluck((await admin.get("interfaces", { state: "forwarding" })).interfaces, "name"), ["move/a"]);
  problem(await producer.offer("move/a", "b"), 429, "PAUSED");
  assert.equal((await admin.post("interface/switch-over", of)).interface.forwarding, false);
  assert.equal((await hold()).reason, "switched over");

  const { plan_id } = (await admin.post("interfaces/control", control("end_hold", { dry_run: true }))).plan;
  assert.equal((await admin.post("interfaces/control", control("end_hold", { plan_id }))).outcome.changed, 1);
  await admin.post("interfaces/control", control("hold", { reason: "later" }));
  await refused("interfaces/control", control("end_hold", { plan_id }), 409, "STALE");
  assert.equal((await hold()).reason, "later");
});

test("tokens, grants and denied certificates are administered", async () => {
  const { secret } = await admin.post("tokens", { name: "new", valid_for_ms: 3_600_000 });
  const grant = { identity: "token:new", role: "viewer" };
  assert.ok(pluck((await admin.get("tokens")).tokens, "name").includes("new"));
  await admin.post("grants", { ...grant, all: true });
  assert.deepEqual(pluck((await admin.get("grants", { identity: "token:new" })).grants, "role"), ["viewer"]);
  assert.equal((await admin.get("access", grant)).allowed, true);
  await admin.as(secret).get("activity");
  await admin.post("grant/revoke", { ...grant, all: true });
  problem(await admin.as(secret).call("GET", "activity"), 403);
  await admin.post("denied-certificates", { serial: "ab12", denied: true });
  assert.deepEqual(await admin.get("denied-certificates"), { serials: ["ab12"] });
  assert.equal((await admin.post("audit/retention", { days: 400 })).days, 400);
  assert.equal((await admin.get("audit/verify")).broken, null);
});

test("the cluster is administered, and ingest follows the new leader", async () => {
  await create("moved");
  await producer.send("moved", "a", { "Idempotency-Key": "a" });
  const { leader_id } = await viewer.get("cluster");
  assert.notEqual((await admin.post("cluster/transfer", {})).leader_id, leader_id);
  assert.equal((await producer.send("moved", "a", { "Idempotency-Key": "a" })).duplicate, true);
  const { previous_level, feature_level } = await admin.post("cluster/level/raise");
  assert.equal(feature_level, previous_level);
  assert.equal((await admin.post("node/reclaim", { node_id: leader_id })).node_id, leader_id);
});

/** Runs schemathesis on the operations that `filter` selects, and returns the number that it has tested. */
async function fuzz(api, filter, value) {
  // The document allows calls without a token, which would turn off the check that they are refused.
  const schema = cluster.write("required.json", JSON.stringify({ ...document, security: [{ token: [] }] }));
  const { status, stdout, stderr } = await cluster.run(join(dirname(PYTHON), "schemathesis"), [
    `--config-file=${join(import.meta.dirname, "schemathesis.toml")}`,
    "run",
    schema,
    `--url=${api.url}`,
    ...(process.env.ORDO_TEST_FULL ? [] : ["--phases=examples,fuzzing"]),
    `--header=Authorization: Bearer ${api.token}`,
    ...value.map((id) => `--${filter}-operation-id=${id}`),
  ]);
  assert.equal(status, 0, stdout + stderr);
  return Number(stdout.match(/Tested: (\d+)/)[1]);
}

test("schemathesis finds no fault in any operation", async () => {
  // These would make a node connect to a generated address, disturb the cluster or lock the test out.
  const disruptive = ["transfer_leadership", "reclaim_disk", "revoke_token", "revoke_role", "set_certificate_denied"];
  const isDangerous = (it) => it.tags.includes("membership") || disruptive.includes(it.operationId);
  const dangerous = pluck(operations.filter(isDangerous), "operationId");
  for (const { operationId, parameters, requestBody } of operations.filter((it) => !isDangerous(it))) {
    const body = requestBody?.content["application/json"]?.schema.$ref.split("/").at(-1);
    const fields = [...pluck(parameters, "name"), ...Object.keys(document.components.schemas[body]?.properties ?? {})];
    assert.doesNotMatch(fields.join(), /address|host|url/i, `${operationId} must not be fuzzed as an admin`);
  }
  // So a viewer calls them, before a generated grant could give it more, and once it is known to be refused.
  const node = { node_id: 1, peer_address: cluster.nodes[0].peer };
  for (const path of ["nodes", "node/move", "node/rebuild"])
    problem(await viewer.call("POST", path, { json: node }), 403);
  const asViewer = await fuzz(viewer, "include", dangerous);
  const asAdmin = await fuzz(admin, "exclude", dangerous);
  assert.equal(asViewer + asAdmin, operations.length);
  assert.equal((await admin.get("audit/verify")).broken, null);
});

test("the responses to the tests above cover the operations, and match the document", async () => {
  const documented = responses.filter(({ path, method }) => document.paths[path]?.[method.toLowerCase()]);
  const hasSucceeded = ({ path, method }) =>
    documented.some((it) => it.path === path && it.method === method && it.status < 300);
  const untried = operations.filter((it) => !hasSucceeded(it) && !it.tags.includes("membership"));
  // Only a damaged interface can be repaired, and a watch is not one response.
  assert.deepEqual(pluck(untried, "operationId").sort(), ["repair_interface", "watch"]);
  const args = [
    join(import.meta.dirname, "support/conformance.py"),
    cluster.write("openapi.json", JSON.stringify(document)),
  ];
  const { status, stderr } = await cluster.run(PYTHON, args, { input: JSON.stringify(documented) });
  assert.equal(status, 0, stderr);
});
