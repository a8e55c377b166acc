// Headless Chromium, and a user of the console whose every page is checked.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { basename, delimiter, join } from "node:path";

import { chromium } from "playwright-core";

import { HANG_MS } from "./processes.js";

/** A directory for screenshots of every page that is visited. */
const SCREENSHOTS = process.env.ORDO_TEST_SCREENSHOTS;

/** The pages in the navigation. */
export const PAGES = ["/", "/interfaces", "/messages", "/dead-letters", "/holds", "/clients", "/audit", "/cluster"];

/** The answers to the question about later messages that were already delivered. */
export const REPEAT = "Repeat the later messages afterward";
export const OUT_OF_ORDER = "Send out of order";

/** A text that would be a formula in a spreadsheet, and would add elements to a page, if it were not escaped. */
export const markup = (label) =>
  `=1+1 ${label} "'></textarea></title><img data-injected src=x onerror=alert(1)><script>alert(2)</script>`;

/** A text without the random ids of a session, which may contain any short word. */
export const withoutIds = (text) => text.replaceAll(/(?<=[="])[\w-]{43}(?![\w-])/g, "");

export function launch() {
  const candidates = process.env.PATH.split(delimiter).map((directory) => join(directory, "chromium"));
  const executablePath = candidates.find(existsSync);
  assert.ok(executablePath, "chromium is not on the PATH");
  const args = [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
  ];
  return chromium.launch({ executablePath, args, timeout: HANG_MS });
}

let screenshots = 0;
/** Windows whose users have left. A new one takes Chromium seconds. */
const idle = [];

/** One user's browser. A dialog, script error, policy violation, injected element or status 500 fails the test. */
export class User {
  /** Every URL that the browser has requested. */
  requested = [];
  #faults = [];
  #listeners = [];

  /** Opens a window without cookies for the console at `url`, which is the same for all users. */
  static async of(browser, url) {
    if (idle.length > 0) return new User(idle.pop());
    const context = await browser.newContext({ baseURL: url, viewport: { width: 1440, height: 900 } });
    context.setDefaultTimeout(HANG_MS);
    return new User(await context.newPage());
  }

  constructor(page) {
    this.page = page;
    this.main = page.getByRole("main");
    const fault = (text) => this.#faults.push(`${text} at ${page.url()}`);
    const on = (event, listener) => {
      page.on(event, listener);
      this.#listeners.push([event, listener]);
    };
    on("pageerror", (error) => fault(error.stack));
    on("dialog", (dialog) => {
      fault(`the dialog ${dialog.message()}`);
      return dialog.dismiss();
    });
    // Chromium logs violations of the content security policy as errors. It also logs each error page's status.
    on("console", (message) => {
      if (message.type() === "error" && !message.text().includes("responded with a status of")) fault(message.text());
    });
    on("request", (request) => {
      this.requested.push(request.url());
      if (new URL(request.url()).hostname !== "127.0.0.1") fault(`a request for ${request.url()}`);
    });
    on("response", (response) => {
      const isPage = ["document", "fetch"].includes(response.request().resourceType());
      const status = response.status();
      if (status === 500 || (status >= 400 && !isPage)) fault(`status ${status} of ${response.url()}`);
    });
  }

  /** Checks the current page, and all that has happened so far. */
  async check() {
    const injected = await this.page.evaluate(() => document.querySelector("[data-injected]")?.outerHTML);
    assert.equal(injected, undefined, `${injected} at ${this.page.url()}`);
    assert.deepEqual(this.#faults.splice(0), []);
    if (!SCREENSHOTS) return;
    const title = (await this.page.title()).replace(/ · Ordo$/, "").toLowerCase().replace(/\W+/g, "-").slice(0, 40);
    const name = `${basename(process.argv[1], ".test.js")}-${String(++screenshots).padStart(3, "0")}-${title}`;
    for (const colorScheme of ["dark", "light"]) {
      await this.page.emulateMedia({ colorScheme });
      // Hiding the caret would need an inline style.
      const path = join(SCREENSHOTS, `${name}-${colorScheme}.png`);
      await this.page.screenshot({ path, fullPage: true, caret: "initial" });
    }
  }

  /** Goes to an address, and returns the status of its page. */
  async open(address) {
    const response = await this.page.goto(address);
    await this.check();
    return response.status();
  }

  /** Does something that leads to another page, and waits for that. */
  async navigate(act) {
    await Promise.all([this.page.waitForEvent("load"), act()]);
    await this.check();
  }

  /** Follows the link with that name. */
  follow(name, within = this.main) {
    return this.navigate(() => within.getByRole("link", { name, exact: true }).click());
  }

  /** Submits a form by the button with that name. */
  press(name, within = this.main) {
    return this.navigate(() => within.getByRole("button", { name, exact: true }).click());
  }

  /** Goes to a page of the navigation. */
  go(name) {
    return this.follow(name, this.page.getByRole("navigation", { name: "Console" }));
  }

  /** Fills in the login page. */
  async logIn(token) {
    await this.page.getByLabel(/^(Or use a t|T)oken/).fill(token);
    await this.press("Log in with the token");
  }

  /** Uses the search box, and returns the names of the messages that it finds. */
  async search(text) {
    const box = this.page.getByRole("searchbox", { name: "Find a message" });
    await box.fill(text);
    await this.navigate(async () => {
      await Promise.all([this.page.waitForEvent("load"), box.press("Enter")]);
      // A long search continues by itself, from page to page.
      await this.main.getByText(/^[\d,]+ messages?\. /).waitFor();
    });
    return this.main.getByRole("region", { name: "Messages" }).getByRole("link").allInnerTexts();
  }

  /** Confirms a preview, with the answer to its question if it has one, and returns the text of the result. */
  async confirm(button, reason, answer) {
    if (answer) await this.main.getByRole("radio", { name: answer }).check();
    else assert.equal(await this.main.getByRole("radio").count(), 0, await this.text());
    await this.main.getByLabel("Your reason").fill(reason);
    await this.press(button);
    await this.main.getByRole("link", { name: "Continue" }).waitFor();
    return this.text();
  }

  /** The visible text of the page, without the navigation. */
  text() {
    return this.main.innerText();
  }

  /** The token that this page's forms send. */
  csrf() {
    return this.page.locator("input[name=csrf]").first().inputValue();
  }

  /** Posts a form with the browser's cookies, but without its page. */
  async post(address, form, headers = {}) {
    const response = await this.page.request.post(address, { form, headers });
    return { status: response.status(), text: await response.text() };
  }

  async close() {
    await this.page.evaluate(() => localStorage.clear());
    await this.page.goto("about:blank");
    await this.page.context().clearCookies();
    for (const [event, listener] of this.#listeners) this.page.off(event, listener);
    idle.push(this.page);
    assert.deepEqual(this.#faults, []);
  }
}
