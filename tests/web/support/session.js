// A user of the console without a browser, so that a measurement includes only the servers.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

/** The value of a form's hidden field. */
export const hidden = (html, name) => html.match(new RegExp(`name="${name}" value="([^"]*)"`))[1];

export class Session {
  #cookies = new Map();

  static async logIn(url, token) {
    const session = Object.assign(new Session(), { url });
    session.csrf = hidden(await session.get("/login"), "csrf");
    session.csrf = hidden(await session.post("/login", { token }), "csrf");
    return session;
  }

  /** Returns a page, after any redirects. Its status must be 200. */
  async #load(address, { headers, ...options }) {
    const cookie = [...this.#cookies].map((pair) => pair.join("=")).join("; ");
    const url = new URL(address, this.url);
    assert.equal(url.origin, this.url);
    const response = await fetch(url, { ...options, headers: { ...headers, cookie }, redirect: "manual" });
    for (const line of response.headers.getSetCookie()) this.#cookies.set(...line.match(/^(.*?)=([^;]*)/).slice(1));
    const text = await response.text();
    if (response.headers.has("location")) return this.#load(response.headers.get("location"), { headers });
    assert.equal(response.status, 200, `${address}: ${response.status} ${text.match(/<main.*<\/main>/s) ?? text}`);
    return text;
  }

  get(address, headers) {
    return this.#load(address, { headers });
  }

  /** Submits a form, whose fields are an object or a list of pairs. */
  post(address, fields) {
    const body = new URLSearchParams(fields);
    body.set("csrf", this.csrf);
    return this.#load(address, { method: "POST", body });
  }

  /**
   * Keeps a page open until `signal` is aborted, with the requests of the console's script: the address of each live
   * region, all at once, after a pause. Returns the number of refreshes.
   */
  async keepOpen(address, signal) {
    const page = await this.get(address);
    const script = await this.get(
      page.match(/<script[^>]* src="([^"]*console\.js[^"]*)"/)[1].replaceAll("&#x2f;", "/"),
    );
    const pauseMs = Number(script.match(/^const REFRESH_MS = (\d+);/m)[1]);
    const regions = [...page.matchAll(/ data-live(?:="([^"]*)")?/g)];
    const sources = [...new Set(regions.map(([, source]) => source?.replaceAll("&#x2f;", "/") || address))];
    assert.ok(sources.includes(address), `${address} is not live`);
    let refreshes = 0;
    while (await sleep(pauseMs, true, { signal }).catch(() => false)) {
      const pages = await Promise.all(sources.map((source) => this.get(source, { "Ordo-Refresh": "1" })));
      for (const fresh of pages) assert.match(fresh, / data-live/);
      refreshes++;
    }
    return refreshes;
  }
}
