// What each role sees and can do in the console, that users' text stays text, and what protects a session.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer, get } from "node:http";
import { after, before, describe, test } from "node:test";

import { launch, markup, PAGES, User } from "./support/browser.js";
import { Cluster, STABLE_LEADER } from "./support/cluster.js";
import { order } from "./support/hl7.js";
import { until } from "./support/processes.js";

const KEY = "patient-4711";
const PATIENT = "QUIXOTE";
const CONTENTS = new RegExp(`${KEY}|${PATIENT}`);
/** The only name of an interface that a spreadsheet takes for a formula. */
const FORMULA = "-1-1";

const cluster = new Cluster();
const tokens = {};
let browser, url;

const message = (name, sequence = 1) => `/message?interface=${name}&sequence=${sequence}`;
const ownPages = (name) => [`/interface?name=${name}`, `/messages?interface=${name}`, message(name)];
const pagesOf = (name) => [...PAGES, "/clients?kind=consumers", ...ownPages(name)];
const isPaused = async (name) => (await cluster.json("interface", "show", name)).paused;

/** A browser that is closed at the end of the test, and is logged in if there is a token. */
async function visit(context, token) {
  const user = await User.of(browser, url);
  context.after(() => user.close());
  await user.open("/");
  if (token) await user.logIn(token);
  return user;
}

// In lab/orders, rad/orders and odd/stage a failed message holds the interface. The receiver of odd/receiver rejects
// its first message, and is unavailable for the second.
before(async () => {
  await cluster.form(STABLE_LEADER);
  const create = (name, ...options) => cluster.ordo("interface", "create", ...options, "--", name);
  const send = (name, payload, ...options) =>
    cluster.ordo("produce", name, `--whole=${cluster.write("payload", payload)}`, ...options);
  for (const name of ["lab/orders", "rad/orders"]) {
    await create(name, "--stage=check", "--on-failure=halt", "--keep-original=false");
    await send(name, order("1", { patient: PATIENT }), `--key=${KEY}`);
  }
  await create(FORMULA);
  await create("odd/stage", "--stage=parse", "--on-failure=halt", `--why=${markup("why")}`);
  await create("odd/receiver", "--keep-payload=1d");
  const fields = [`--key=${markup("key")}`, `--header=note=${markup("header")}`, "--header=<i data-injected>=name"];
  await send("odd/stage", order("1", { patient: markup("patient") }), ...fields);
  await send("odd/receiver", markup("text"));
  await send("odd/receiver", JSON.stringify({ [markup("field")]: 1 }));

  const fail = (name, status) => `--exec=cat ${cluster.write(name, markup(name))} >&2; exit ${status}`;
  cluster.background("check", "work", "--stage=check", "--exec=echo invalid >&2; exit 65");
  cluster.background("parse", "work", "--stage=parse", `--name=${markup("worker")}`, fail("rejection", 65));
  const refuse = fail("refusal", "$((ORDO_SEQUENCE == 1 ? 65 : 69))");
  cluster.background("consumer", "consume", "odd/receiver", `--name=${markup("consumer")}`, refuse);

  for (const role of ["viewer", "reader", "operator", "producer"]) tokens[role] = await cluster.token(role, [role]);
  tokens.both = await cluster.token("both", ["operator", "reader"]);
  tokens.scoped = await cluster.token("scoped", ["operator", "reader"], "lab/");
  url = await cluster.web();
  browser = await launch();
  await until("the failures", async () => {
    const { totals, problems } = await cluster.json("status");
    return totals.dead_letters === 4 && problems.some((problem) => problem.kind === "destination_unreachable");
  });
});

after(async () => {
  await browser?.close();
  await cluster.close();
});

describe("roles", () => {
  /** Calls the HTTP API, where only the nodes check roles. Returns the status. */
  async function call(token, path, body) {
    const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
    const request = { method: body ? "POST" : "GET", headers, body: JSON.stringify(body) };
    return (await fetch(`${url}/api/v1/${path}`, request)).status;
  }

  /** Visits all pages, none of which has contents. Returns the changes that they offer, such as "redrive". */
  async function offers(user, name) {
    const actions = new Set();
    for (const address of pagesOf(name)) {
      assert.equal(await user.open(address), 200, address);
      const html = await user.page.content();
      assert.doesNotMatch(html, CONTENTS, address);
      for (const [, action] of html.matchAll(/href="\/actions\/([\w-]+)/g)) actions.add(action);
      if (html.includes("Discard selected")) actions.add("selected");
    }
    return actions;
  }

  async function assertCannotChange(user, token, name) {
    const target = `interface=${name}&sequence=1`;
    const actions = ["redrive", "discard", "retry", "skip", "cancel", "edit", "pause", "resume-delivery"];
    actions.push("hold-delivery", "end-hold", "redrive-original", "reprocess", "dismiss");
    for (const address of [...actions.map((it) => `${it}?${target}`), `discard?interface=${name}`]) {
      assert.equal((await user.page.request.get(`/actions/${address}`)).status(), 403, address);
    }
    const form = { csrf: await user.csrf(), action: "discard", letter: `${name}:1:` };
    const posted = await user.post("/actions/selected", form);
    assert.equal(posted.status, 403);
    assert.match(posted.text, /role operator/);
    assert.equal(await call(token, "dead-letter/discard", { interface: name, sequence: 1 }), 403);
  }

  async function assertCannotRead(user, token, name) {
    for (const path of ["/message", "/message/download", "/actions/edit"]) {
      const address = `${path}?interface=${name}&sequence=1`;
      const posted = await user.post(address, { csrf: await user.csrf() });
      assert.equal(posted.status, 403, address);
      assert.match(posted.text, /Your role does not allow this/);
      assert.doesNotMatch(posted.text, CONTENTS);
    }
    assert.equal(await call(token, `message/contents?interface=${name}&sequence=1`), 403);
  }

  test("a reader reveals and searches contents, and changes nothing", async (context) => {
    const user = await visit(context, tokens.reader);
    assert.deepEqual(await user.search(KEY), ["lab/orders #1", "rad/orders #1"]);
    await user.follow("lab/orders #1");
    await user.press("Reveal contents");
    assert.match(await user.text(), new RegExp(`${KEY}.*${PATIENT}`, "s"));
    await user.open(message("lab/orders"));
    assert.equal(await user.page.locator('a[href^="/actions/"]').count(), 0);
    await assertCannotChange(user, tokens.reader, "lab/orders");
  });

  test("a viewer sees the state, but no contents, not even what a reader searched for", async (context) => {
    const user = await visit(context, tokens.viewer);
    assert.match(await user.text(), /lab\/orders.*rad\/orders/s);
    assert.deepEqual([...(await offers(user, "lab/orders"))], []);
    assert.match(await user.text(), /need the role reader/);
    assert.deepEqual(await user.search(KEY), []);
    assert.match(await user.text(), /only by message id and sequence/);
    assert.ok((await user.search("1")).includes("lab/orders #1"));
    for (const file of ["/audit.csv", "/dead-letters.csv"]) {
      assert.doesNotMatch(await (await user.page.request.get(file)).text(), CONTENTS);
    }
    await assertCannotRead(user, tokens.viewer, "lab/orders");
    await assertCannotChange(user, tokens.viewer, "lab/orders");
  });

  test("an operator makes changes, but neither reads nor edits", async (context) => {
    const user = await visit(context, tokens.operator);
    const actions = await offers(user, "lab/orders");
    for (const it of ["redrive", "discard", "retry", "skip", "pause", "selected"]) assert.ok(actions.has(it), it);
    assert.ok(!actions.has("edit"));
    await assertCannotRead(user, tokens.operator, "lab/orders");
    for (const verb of ["Pause", "Resume"]) {
      await user.open("/interface?name=rad/orders");
      await user.navigate(() => user.main.getByRole("link", { name: verb, exact: true }).first().click());
      assert.match(await user.confirm(verb, "maintenance"), /Done/);
      assert.equal(await isPaused("rad/orders"), verb === "Pause");
    }
  });

  test("a token for a prefix sees and changes nothing beyond it", async (context) => {
    const user = await visit(context, tokens.scoped);
    for (const address of [...pagesOf("lab/orders"), "/actions/discard?all=1"]) {
      assert.equal(await user.open(address), 200, address);
      assert.doesNotMatch(await user.page.content(), /(rad|odd)(\/|%2F)|rejection|refusal/, address);
    }
    assert.match(await user.text(), /Discard 1 dead letter.*lab\/orders/s);
    for (const file of ["/interfaces.csv", "/dead-letters.csv", "/audit.csv"]) {
      const text = await (await user.page.request.get(file)).text();
      assert.deepEqual([...new Set(text.match(/(lab|rad|odd)\/\w+/g))], ["lab/orders"], file);
    }
    assert.deepEqual(await user.search(KEY), ["lab/orders #1"]);
    for (const address of ["/interface?name=rad/orders", "/interface?name=rad/missing", message("rad/orders")]) {
      assert.equal(await user.open(address), 403, address);
    }
    await assertCannotRead(user, tokens.scoped, "rad/orders");
    await assertCannotChange(user, tokens.scoped, "rad/orders");
  });

  test("a producer sends messages, and sees none", async (context) => {
    const user = await visit(context, tokens.producer);
    assert.equal(await user.page.getByRole("searchbox", { name: "Find a message" }).count(), 0);
    for (const address of ["/dead-letters", "/holds", "/clients", "/audit", "/audit.csv", message("lab/orders")]) {
      assert.equal(await user.open(address), 403, address);
      assert.match(await user.text(), /Your role does not allow this/);
    }
    assert.equal((await user.post("/search", { csrf: await user.csrf(), q: "1" })).status, 403);
    await assertCannotRead(user, tokens.producer, "lab/orders");
    await assertCannotChange(user, tokens.producer, "lab/orders");
    assert.equal(await call(tokens.producer, "messages?interface=rad/orders", "payload"), 200);
    assert.equal(await call(tokens.operator, "messages?interface=rad/orders", "payload"), 403);
  });

  test("a preview's form is refused in another session, and once the role is gone", async (context) => {
    const user = await visit(context, await cluster.token("demoted", ["viewer", "operator"]));
    await user.open("/actions/pause?interface=lab/orders");
    const other = await visit(context, tokens.operator);
    const form = { csrf: await other.csrf(), id: new URL(user.page.url()).searchParams.get("id"), reason: "not mine" };
    assert.equal((await other.post("/actions/review", form)).status, 410);
    await cluster.ordo("access", "revoke", "token:demoted", "operator", "--all");
    assert.match(await user.confirm("Pause", "no longer allowed"), /Nothing was changed.*operator/s);
    assert.equal(await isPaused("lab/orders"), false);
  });
});

// `User` checks each page for injected elements, dialogs and violations of the content security policy.
describe("users' text", () => {
  async function assertShows(user, ...labels) {
    const text = await user.main.textContent();
    for (const label of labels) assert.ok(text.includes(markup(label)), `no ${label} at ${user.page.url()}`);
  }

  test("stays text on every page", async (context) => {
    const user = await visit(context, tokens.both);
    const pages = {
      "/": ["rejection", "refusal"],
      "/interfaces": [],
      "/interface?name=odd/stage": ["rejection"],
      "/interface?name=odd/receiver": ["refusal", "consumer"],
      "/messages?prefix=odd/": [],
      "/dead-letters": ["rejection", "refusal"],
      "/holds": ["rejection"],
      "/clients": ["worker"],
      "/clients?kind=consumers": ["consumer"],
      "/audit?prefix=odd/": ["why"],
      "/cluster": [],
      "/actions/redrive?prefix=odd/": ["rejection", "refusal"],
      "/actions/discard?interface=odd/receiver&sequence=1": ["refusal"],
      "/actions/skip?interface=odd/stage": ["rejection"],
      "/actions/skip-delivery?interface=odd/receiver&destination=default": ["refusal"],
      "/actions/cancel?interface=odd/stage&sequence=1": [],
    };
    for (const [address, labels] of Object.entries(pages)) {
      assert.equal(await user.open(address), 200, address);
      await assertShows(user, ...labels);
    }
    const messages = [
      [message("odd/stage"), "rejection", "key", "header", "patient"],
      [message("odd/receiver"), "refusal", "text"],
    ];
    for (const [address, ...labels] of messages) {
      await user.open(address);
      await user.press("Reveal contents");
      await assertShows(user, ...labels);
    }
    await user.open(message("odd/receiver", 2));
    await user.press("Reveal contents");
    assert.ok((await user.text()).includes(JSON.stringify(markup("field"))));
  });

  test("stays text in a search, an edit, a reason and a live refresh", async (context) => {
    const [user, watcher] = [await visit(context, tokens.both), await visit(context, tokens.viewer)];
    await watcher.go("Audit");
    assert.deepEqual(await user.search(markup("key")), ["odd/stage #1"]);
    assert.equal(await user.main.getByLabel("Control id").inputValue(), markup("key"));
    await user.follow("odd/stage #1");
    await user.follow("Edit");
    await user.press("Reveal and edit");
    const payload = user.main.getByRole("textbox", { name: /^Payload/ });
    assert.ok((await payload.inputValue()).includes(markup("patient")));
    await payload.fill(markup("edit"));
    await user.press("Preview the changes");
    await assertShows(user, "patient", "edit");
    assert.match(await user.confirm("Edit and retry", markup("reason")), /Done/);
    await watcher.main.getByText(markup("reason")).waitFor();
    await watcher.check();
  });

  test("stays text in filters and error pages", async (context) => {
    const user = await visit(context);
    await user.open(`/login?${new URLSearchParams({ next: `/${markup("next")}`, notice: markup("notice") })}`);
    await user.logIn(markup("token"));
    assert.match(await user.text(), /Login failed/);
    await user.logIn(tokens.both);
    const parameters = {
      "/interfaces": ["q", "prefix", "stage", "problem", "sort"],
      "/interface": ["name"],
      "/messages": ["interface", "prefix", "from", "destination"],
      "/dead-letters": ["interface", "prefix", "destination", "group", "cause"],
      "/holds": ["prefix"],
      "/audit": ["actor", "action", "before"],
      "/clients": ["kind"],
      "/search": ["id", "after"],
      "/actions/pause": ["interface"],
      "/actions/resume-delivery": ["problem"],
      "/actions/end-hold": ["problem"],
    };
    for (const [path, names] of Object.entries(parameters)) {
      for (const name of names) {
        const status = await user.open(`${path}?${new URLSearchParams({ [name]: markup(name) })}`);
        assert.ok(status < 500, `status ${status} for ${name} of ${path}`);
      }
    }
    assert.equal(await user.open(`/${encodeURIComponent(markup("path"))}`), 404);
  });

  test("is no formula in a CSV export", async (context) => {
    const user = await visit(context, tokens.both);
    const exports = { Interfaces: FORMULA, "Dead letters": markup("refusal"), Audit: markup("why") };
    for (const [page, value] of Object.entries(exports)) {
      await user.go(page);
      const link = user.main.getByRole("link", { name: "Export CSV" });
      const [download] = await Promise.all([user.page.waitForEvent("download"), link.click()]);
      const quoted = readFileSync(await download.path(), "utf8").matchAll(/"((?:[^"]|"")*)"/g);
      const cells = [...quoted].map(([, cell]) => cell.replaceAll('""', '"'));
      assert.ok(cells.includes(`'${value}`), page);
      assert.deepEqual(cells.filter((cell) => /^\s*[-=+@]/.test(cell)), []);
    }
  });
});

describe("sessions", () => {
  const here = (user) => user.page.url().slice(url.length);

  test("a login returns to the page that was asked for, but never to another site", async (context) => {
    const user = await visit(context);
    await user.open("/holds?prefix=lab/");
    await user.logIn(tokens.viewer.slice(0, -1) + (tokens.viewer.endsWith("A") ? "Q" : "A"));
    assert.match(await user.text(), /Login failed/);
    await user.logIn(tokens.viewer);
    assert.equal(here(user), "/holds?prefix=lab/");
    for (const cookie of await user.page.context().cookies()) {
      assert.ok(cookie.httpOnly && cookie.sameSite === "Lax" && cookie.value.length < 64, cookie.name);
      assert.ok(!tokens.viewer.includes(cookie.value));
    }
    await user.open("/login?next=//elsewhere.invalid/");
    await user.logIn(tokens.viewer);
    assert.equal(here(user), "/");
  });

  test("a form needs the session's CSRF token and the console's origin", async (context) => {
    const [user, other] = [await visit(context, tokens.operator), await visit(context, tokens.operator)];
    await user.open("/actions/pause?interface=lab/orders");
    const fields = { id: new URL(user.page.url()).searchParams.get("id"), reason: "forged" };
    const form = { ...fields, csrf: await user.csrf() };
    for (const address of ["/actions/review", "/search", "/logout", "/login", message("lab/orders")]) {
      for (const forged of [fields, { ...fields, csrf: "" }, { ...fields, csrf: await other.csrf() }]) {
        assert.equal((await user.post(address, forged)).status, 403, address);
      }
    }
    for (const origin of ["http://elsewhere.invalid", "null"]) {
      assert.equal((await user.post("/actions/review", form, { origin })).status, 403, origin);
    }

    // A page on another port is of the same site, so the browser sends the cookie with its form.
    const inputs = Object.entries(form).map(([name, value]) => `<input name="${name}" value="${value}">`);
    const html = `<form method="post" action="${url}/actions/review">${inputs.join("")}<button>`;
    const site = createServer((_, response) => response.setHeader("content-type", "text/html").end(html));
    await once(site.listen(0, "127.0.0.1").unref(), "listening");
    const tab = await user.page.context().newPage();
    context.after(() => tab.close());
    await tab.goto(`http://127.0.0.1:${site.address().port}/`);
    const [response] = await Promise.all([tab.waitForResponse(/review$/), tab.getByRole("button").click()]);
    assert.equal(response.status(), 403);
    assert.equal(await isPaused("lab/orders"), false);

    assert.match(await user.confirm("Pause", "genuine"), /Done/);
    await cluster.ordo("interface", "resume", "lab/orders");
  });

  test("another host name is refused, and pages have a strict content security policy", async () => {
    const ask = async (path, host) => (await once(get(url + path, { headers: { host } }), "response"))[0].resume();
    for (const path of ["/login", "/api/openapi.json"]) {
      assert.equal((await ask(path, "elsewhere.invalid")).statusCode, 403);
      assert.equal((await ask(path, "localhost")).statusCode, 200);
    }
    const policy = (await ask("/login", "localhost")).headers["content-security-policy"];
    assert.match(policy, /default-src 'none'.*frame-ancestors 'none'/);
    assert.doesNotMatch(policy, /unsafe|\*/);
  });

  test("logging out ends the session, also for a copy of its cookie", async (context) => {
    const user = await visit(context, tokens.viewer);
    const cookies = await user.page.context().cookies();
    const bar = user.page.getByRole("banner");
    await bar.getByText("viewer").first().click();
    await user.press("Log out", bar);
    assert.match(await user.text(), /You have logged out/);
    await user.page.context().addCookies(cookies);
    await user.open("/audit");
    assert.match(here(user), /^\/login\?/);
  });

  test("Back returns to revealed contents with a new audit row, and only in their own session", async (context) => {
    const user = await visit(context, await cluster.token("returning", ["reader"]));
    const reads = async () =>
      (await cluster.audit()).filter((row) => row.actor === "token:returning" && row.action === "read").length;
    await user.open(message("lab/orders"));
    await user.press("Reveal contents");
    const revealed = user.page.url();
    const refresh = await user.page.waitForResponse((response) => response.url().includes("reveal="));
    assert.doesNotMatch(await refresh.text(), CONTENTS);
    await user.go("Holds");
    const returned = await user.page.goBack();
    assert.deepEqual([returned.request().method(), returned.headers()["cache-control"]], ["GET", "no-store"]);
    assert.match(await user.text(), CONTENTS);
    assert.equal(await reads(), 2);

    const bar = user.page.getByRole("banner");
    await bar.getByText("returning").first().click();
    await user.press("Log out", bar);
    await user.page.goBack();
    assert.match(here(user), /^\/login\?/);
    await user.logIn(tokens.reader);
    assert.equal(await user.open(revealed.replace(/#.*/, "")), 200);
    assert.match(await user.text(), /are masked/);
    assert.doesNotMatch(await user.page.content(), CONTENTS);
  });

  test("an open page goes to the login when its token is revoked", async (context) => {
    const user = await visit(context, await cluster.token("revoked", ["viewer"]));
    assert.match(await user.text(), /Needs attention/);
    await user.navigate(() => cluster.ordo("token", "revoke", "revoked"));
    assert.match(here(user), /^\/login/);
    assert.doesNotMatch(await user.text(), /Needs attention/);
  });
});

test("a download has the exact bytes and is audited, and an embedded document is folded", async (context) => {
  const settings = ["--keep-payload=1d", "--keep-original=false", "--payload-max=2MiB"];
  await cluster.ordo("interface", "create", "files/lab", ...settings);
  const document = randomBytes(800_000).toString("base64");
  const result = `OBX|1|ED|PDF||^application^pdf^Base64^${document}||||||F\rNTE|1||5 µg\r`;
  const payload = Buffer.from(order("1", { patient: "MÜLLER" }) + result, "latin1");
  await cluster.ordo("produce", "files/lab", `--whole=${cluster.write("payload", payload)}`);
  const user = await visit(context, tokens.reader);
  const assertDownloads = async () => {
    const button = user.main.getByRole("button", { name: "Download" });
    const [download] = await Promise.all([user.page.waitForEvent("download"), button.click()]);
    assert.equal(download.suggestedFilename(), "files_lab-1.hl7");
    assert.ok(readFileSync(await download.path()).equals(payload));
  };
  await user.open(message("files/lab"));
  await assertDownloads();
  const rows = (await cluster.audit()).filter((row) => row.interface === "files/lab" && row.action === "read");
  assert.deepEqual(rows.map((row) => [row.actor, row.why]), [["token:reader", "download in the console"]]);

  await user.press("Reveal contents");
  assert.match(await user.text(), /MÜLLER.*OBX-5.*1\.0 MiB.*OBX-11.*F\n.*NTE-3.*5 µg/s);
  assert.ok((await user.page.content()).length < 100_000);
  assert.ok(!(await user.text()).includes(document.slice(0, 1000)));
  await user.main.locator(".folded summary").click();
  assert.ok((await user.text()).includes(document.slice(0, 1000)));
  await user.check();
  await assertDownloads();
});

test("on a phone no page is too wide, every control has a name, and audit rows are in view", async (context) => {
  const user = await visit(context, tokens.both);
  const { page } = user;
  const desktop = page.viewportSize();
  await page.setViewportSize({ width: 375, height: 700 });
  try {
    for (const address of ["/messages?prefix=odd/", message("odd/receiver", 2), "/audit"]) {
      await user.open(address);
      assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), address);
      const tree = await page.locator("body").ariaSnapshot();
      assert.doesNotMatch(tree, /- (button|link|textbox|searchbox|combobox|checkbox)( \[.*\])?(:.*)?$/m, address);
    }
    const cells = user.main.getByRole("region", { name: "Audit rows" }).locator("td");
    const edges = await cells.evaluateAll((all) => all.map((cell) => cell.getBoundingClientRect().right));
    assert.ok(edges.length > 0 && edges.every((right) => right > 0 && right <= 375));
  } finally {
    await page.setViewportSize(desktop);
  }
});

test("the console is usable by keyboard, and keeps the chosen theme", async (context) => {
  const user = await visit(context, tokens.viewer);
  const { page } = user;
  const hasFocus = (locator) => locator.evaluate((element) => element === document.activeElement);
  await page.keyboard.press("Tab");
  assert.ok(await hasFocus(page.getByRole("link", { name: "Skip to content" })));
  await page.keyboard.press("Enter");
  assert.ok(await hasFocus(user.main));
  for (const [index, key] of [..."oimdhwac"].entries()) {
    await user.navigate(() => page.keyboard.type(`g${key}`));
    assert.equal(new URL(page.url()).pathname, PAGES[index]);
  }

  const help = page.getByRole("dialog", { name: "Keyboard shortcuts" });
  await page.keyboard.press("?");
  await help.waitFor();
  await user.check();
  await page.keyboard.press("Escape");
  await help.waitFor({ state: "hidden" });
  await page.keyboard.type("/go?");
  assert.equal(await page.getByRole("searchbox").inputValue(), "go?");

  const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const light = await background();
  await page.getByRole("button", { name: "Dark theme" }).press("Enter");
  await user.open("/");
  assert.notEqual(await background(), light);
});
