// What the console adds to pages that work without it: live regions, local times, shortcuts, themes and copy buttons.

const REFRESH_MS = 4000;
const RETRY_MS = 1500;
const REQUEST_TIMEOUT_MS = 30000;
const CHORD_MS = 1500;
const MINUTE_MS = 60000;
const DAY_MS = 86400000;
const root = document.documentElement;

// Preferences

const DEFAULTS = { theme: "system", zone: "local" };

/**
 * Sets a preference on the root element, and marks its button.
 * @param {"theme" | "zone"} name
 * @param {string | null} chosen the value to store, or null to use the stored one
 */
function usePreference(name, chosen) {
  let value = chosen;
  try {
    if (chosen) localStorage.setItem(`ordo-${name}`, chosen);
    value = localStorage.getItem(`ordo-${name}`);
  } catch {
    // Where storage is blocked, a choice lasts for this page.
  }
  root.dataset[name] = value ?? DEFAULTS[name];
  for (const button of document.querySelectorAll(`button[data-${name}]`)) {
    button.setAttribute("aria-pressed", String(button.getAttribute(`data-${name}`) === root.dataset[name]));
  }
}

/** @param {string | null} chosen `local` or `utc`, or null to use the stored zone */
function useZone(chosen) {
  usePreference("zone", chosen);
  showTimes(document);
  for (const field of timeFields) field.show(field.instant());
  // The server needs the zone's name for a page that counts by day.
  const address = new URL(location.href);
  if (document.querySelector("[data-zoned]") && (chosen || !address.searchParams.get("zone"))) {
    address.searchParams.set("zone", root.dataset.zone === "utc" ? "UTC" : Intl.DateTimeFormat().resolvedOptions().timeZone);
    location.replace(address);
  }
}

function usePreferences() {
  usePreference("theme", null);
  useZone(null);
}

// Times

/**
 * Minutes by which the chosen zone is ahead of UTC at an instant.
 * @param {number} ms
 */
function offsetAt(ms) {
  return root.dataset.zone === "utc" ? 0 : -new Date(ms).getTimezoneOffset();
}

/**
 * Such as `UTC+2`. Unlike a zone's name, it differs between the two runs of the hour in which clocks go back.
 * @param {number} offset
 */
function offsetName(offset) {
  if (offset === 0) return "UTC";
  const [hours, minutes] = [Math.floor(Math.abs(offset) / 60), Math.abs(offset) % 60];
  return `UTC${offset < 0 ? "-" : "+"}${hours}${minutes ? `:${String(minutes).padStart(2, "0")}` : ""}`;
}

/**
 * What clocks in the chosen zone show at an instant, as `2026-01-05T08:00:00.000`.
 * @param {number} ms
 */
function clockAt(ms) {
  return new Date(ms + offsetAt(ms) * MINUTE_MS).toISOString().slice(0, -1);
}

/**
 * @param {number} ms
 * @param {string | null} form a value of `data-time`
 */
function timeText(ms, form) {
  const [time, zone] = [clockAt(ms).replace("T", " "), offsetName(offsetAt(ms))];
  if (form === "zone") return zone;
  if (form === "tick") return time.slice(11, 16);
  if (form === "clock") return `${time.slice(11, 19)} ${zone}`;
  return `${form === "second" ? time.slice(0, 19) : time} ${zone}`;
}

/**
 * Puts the times of a page into the chosen zone. A time is an element's title, or the first line of its text.
 * @param {Document} page
 */
function showTimes(page) {
  for (const element of page.querySelectorAll("[data-time]")) {
    const ms = Date.parse(element.getAttribute("datetime") ?? element.getAttribute("data-at") ?? "");
    if (Number.isNaN(ms)) continue;
    const form = element.getAttribute("data-time");
    if (form === "title") element.setAttribute("title", timeText(ms, form));
    else element.textContent = (element.textContent ?? "").replace(/.*/, timeText(ms, form));
  }
}

/**
 * The instants at which clocks in the chosen zone show a time: two where they go back, none where they go forward.
 * @param {number} clock that time, read as if it were in UTC
 */
function instantsOf(clock) {
  const offsets = [...new Set([offsetAt(clock - DAY_MS), offsetAt(clock + DAY_MS)])];
  const instants = offsets.map((offset) => clock - offset * MINUTE_MS);
  return instants.filter((ms, index) => offsetAt(ms) === offsets[index]);
}

/**
 * Turns the component `time_field` into a picker. Its form can be submitted only while it is empty or names one instant.
 * @param {Element} field
 */
function timeField(field) {
  const [picker, which] = [field.querySelector("input"), field.querySelector("select")];
  const [zone, error] = [field.querySelector("span[id]"), field.querySelector("small")];
  const given = field.getAttribute("data-time-field") ?? "";
  // A text that is no time stays as it is, to be corrected.
  if (!picker || !which || !zone || !error || (picker.value && !given)) return [];
  const submitted = Object.assign(document.createElement("input"), { type: "hidden", name: picker.name, value: given });
  field.append(submitted);
  picker.removeAttribute("name");
  const limits = { step: "any", min: "1970-01-02T00:00", max: "9999-12-30T00:00" };
  Object.assign(picker, { value: "", type: "datetime-local" }, limits);

  /** @param {number} chosen the instant to take if the picker's time has two */
  const read = (chosen) => {
    const instants = picker.value ? instantsOf(picker.valueAsNumber) : [];
    const ms = instants.length === 1 ? instants[0] : instants.find((it) => it === chosen);
    const options = instants.map((it, index) => {
      const text = `${index === 0 ? "First" : "Second"} time (${offsetName(offsetAt(it))})`;
      return new Option(text, String(it), false, it === ms);
    });
    which.replaceChildren(new Option("Occurs twice: choose one", ""), ...options);
    which.hidden = which.disabled = instants.length < 2;
    error.hidden = !picker.value || instants.length > 0;
    error.textContent = error.hidden ? "" : "This time does not exist: clocks go forward.";
    picker.setCustomValidity(error.textContent);
    const name = root.dataset.zone === "utc" ? "UTC" : "local time";
    zone.textContent = ms === undefined ? name : offsetName(offsetAt(ms));
    submitted.value = ms === undefined ? "" : new Date(ms).toISOString();
  };
  picker.addEventListener("input", () => read(NaN));
  which.addEventListener("change", () => read(Number(which.value)));
  /** @param {number} ms an instant, or NaN to keep what was typed */
  const show = (ms) => {
    if (!Number.isNaN(ms)) picker.value = clockAt(ms);
    read(ms);
  };
  return [{ form: picker.form, show, instant: () => Date.parse(submitted.value) }];
}

const timeFields = [...document.querySelectorAll("[data-time-field]")].flatMap(timeField);

/**
 * Sets the two time fields of a button's form to one day in the chosen zone, and submits it.
 * @param {HTMLButtonElement} button its `data-day` is 0 for today, and -1 for yesterday
 */
function chooseDay(button) {
  const today = new Date(`${clockAt(Date.now())}Z`);
  const fields = timeFields.filter((field) => field.form === button.form);
  for (const [index, field] of fields.slice(0, 2).entries()) {
    const [year, month] = [today.getUTCFullYear(), today.getUTCMonth()];
    const day = today.getUTCDate() + Number(button.dataset.day) + index;
    field.show(root.dataset.zone === "utc" ? Date.UTC(year, month, day) : new Date(year, month, day).getTime());
  }
  button.form?.requestSubmit();
}

// Live regions

/**
 * What identifies a node among its siblings, so that a row keeps its element when rows before it come or go.
 * @param {Node} node
 */
function keyOf(node) {
  if (!(node instanceof Element)) return node.nodeName;
  const isChoice = node instanceof HTMLInputElement && node.type === "checkbox";
  return `${node.nodeName} ${node.id} ${node.getAttribute("data-row") ?? ""} ${isChoice ? node.value : ""}`;
}

/**
 * Whether a selection begins or ends in this text, so that changing the text would lose it.
 * @param {Node} text
 */
function isSelected(text) {
  const selection = getSelection();
  return selection?.isCollapsed === false && (selection.anchorNode === text || selection.focusNode === text);
}

/**
 * Changes `shown` to match `fresh`. Nodes that stay are kept, and with them focus, scroll positions and input.
 * @param {Node} shown
 * @param {Node} fresh
 */
function morph(shown, fresh) {
  if (shown.isEqualNode(fresh)) return;
  if (!(shown instanceof Element && fresh instanceof Element)) {
    if (!isSelected(shown)) shown.nodeValue = fresh.nodeValue;
    return;
  }
  for (const name of new Set([...shown.getAttributeNames(), ...fresh.getAttributeNames()])) {
    if (name === "open" || name === "data-copied") continue;
    const value = fresh.getAttribute(name);
    if (value === null) shown.removeAttribute(name);
    else if (value !== shown.getAttribute(name)) shown.setAttribute(name, value);
  }
  /** @type {Map<string, ChildNode[]>} */
  const spare = new Map();
  for (const child of shown.childNodes) {
    const key = keyOf(child);
    spare.set(key, [...(spare.get(key) ?? []), child]);
  }
  const children = [...fresh.childNodes].map((child) => {
    const kept = spare.get(keyOf(child))?.shift();
    if (kept) morph(kept, child);
    return kept ?? child;
  });
  for (const child of [...spare.values()].flat()) child.remove();
  children.forEach((child, index) => {
    const there = shown.childNodes[index] ?? null;
    if (there !== child) shown.insertBefore(child, there);
  });
}

/** @param {string} address */
async function load(address) {
  const response = await fetch(address, {
    headers: { "Ordo-Refresh": "1" },
    redirect: "manual",
    signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS),
  });
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  showTimes(page);
  const isLoggedOut = response.type === "opaqueredirect" || response.status === 401;
  return { ok: response.ok, isLoggedOut, page };
}

let updated = Date.now();

/** @param {string | null} cause why the page is out of date, or null if it is current */
function showStale(cause) {
  const banner = document.getElementById("stale");
  if (!banner) return;
  if (cause === null) updated = Date.now();
  root.toggleAttribute("data-stale", cause !== null);
  banner.hidden = cause === null;
  const text = cause === null ? "" : `Not live: this page shows the state at ${timeText(updated, "clock")}. ${cause}`;
  if (banner.textContent !== text) banner.textContent = text;
}

/**
 * Refreshes the regions that come from one address. Returns why that failed, or null.
 * @param {string} address
 * @param {Element[]} regions
 */
async function refreshFrom(address, regions) {
  try {
    const { ok, isLoggedOut, page } = await load(address);
    // The server sends this page's address on to the login page, so nothing stays on an unattended screen.
    if (isLoggedOut && performance.now() > REFRESH_MS) location.replace(location.pathname + location.search);
    if (isLoggedOut) return "Your session has ended.";
    if (!ok) return `${page.querySelector("#failure h1")?.textContent ?? "The console returned an error"}. Retrying.`;
    const focused = document.activeElement;
    for (const region of regions) {
      const fresh = page.getElementById(region.id);
      if (fresh) morph(region, fresh);
    }
    // An element loses the focus when it is moved.
    if (focused instanceof HTMLElement && focused !== document.activeElement) focused.focus({ preventScroll: true });
    return null;
  } catch {
    return "The console does not respond. Retrying.";
  }
}

/** @param {string} selector the regions to refresh; `data-live` is their address, or empty for this page's */
async function refresh(selector) {
  /** @type {Map<string, Element[]>} */
  const sources = new Map();
  for (const region of document.querySelectorAll(selector)) {
    const address = region.getAttribute("data-live") || location.href;
    sources.set(address, [...(sources.get(address) ?? []), region]);
  }
  const slow = setTimeout(() => root.hasAttribute("data-stale") || showStale("Waiting for the cluster."), REFRESH_MS);
  const causes = await Promise.all([...sources].map(([address, regions]) => refreshFrom(address, regions)));
  clearTimeout(slow);
  showStale(causes.find((cause) => cause !== null) ?? null);
}

/** Reloads an error page once its address gives something else. */
async function retry() {
  const result = await load(location.href).catch(() => null);
  if (result && (result.isLoggedOut || !result.page.querySelector("[data-retry]"))) location.reload();
}

/**
 * Waits for the time to pass, and for the tab to be visible. A tab that comes back does not wait.
 * @param {number} ms
 * @returns {Promise<void>}
 */
function nextTurn(ms) {
  return new Promise((resolve) => {
    const wake = () => {
      if (document.hidden) return;
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", wake);
      resolve();
    };
    const timer = setTimeout(wake, ms);
    document.addEventListener("visibilitychange", wake);
  });
}

async function stayLive() {
  const isRetrying = document.querySelector("[data-retry]") !== null;
  await refresh('[data-live]:not([data-live=""])');
  while (isRetrying || document.querySelector("[data-live]")) {
    await nextTurn(isRetrying ? RETRY_MS : REFRESH_MS);
    await Promise.all([refresh("[data-live]"), isRetrying && retry()]);
  }
}

// Buttons and forms

/** @param {string} text read out by screen readers */
function announce(text) {
  document.getElementById("announcer")?.replaceChildren(text);
}

/** @param {Element} button */
async function copy(button) {
  const code = button.previousElementSibling;
  if (!code) return;
  try {
    await navigator.clipboard.writeText(code.textContent ?? "");
    button.toggleAttribute("data-copied", true);
    setTimeout(() => button.removeAttribute("data-copied"), 1500);
    announce("Copied");
  } catch {
    // Pages that are not served over HTTPS or from this machine have no clipboard.
    getSelection()?.selectAllChildren(code);
    announce("Selected. Copy it with the keyboard.");
  }
}

function showHelp() {
  const help = document.getElementById("help");
  if (help instanceof HTMLDialogElement && !help.open) help.showModal();
}

/** @param {Node | null} except a node whose menu stays open */
function closeMenus(except) {
  for (const menu of document.querySelectorAll(".menu[open]")) {
    if (!menu.contains(except)) menu.removeAttribute("open");
  }
}

document.addEventListener("click", ({ target }) => {
  if (!(target instanceof Element)) return;
  closeMenus(target);
  const button = target.closest("button");
  if (button?.hasAttribute("data-copy")) void copy(button);
  else if (button?.hasAttribute("data-help")) showHelp();
  else if (button?.dataset.theme) usePreference("theme", button.dataset.theme);
  else if (button?.dataset.zone) useZone(button.dataset.zone);
  else if (button?.dataset.day) chooseDay(button);
});

document.addEventListener("change", ({ target }) => {
  if (!(target instanceof HTMLInputElement && target.hasAttribute("data-select-all"))) return;
  for (const box of target.closest("table")?.querySelectorAll("tbody input[type=checkbox]:enabled") ?? []) {
    if (box instanceof HTMLInputElement) box.checked = target.checked;
  }
});

// A browser may keep a page that was left in memory, whatever its headers say. Contents are read again instead, so that
// they need a session and leave an audit row.

let hadContents = false;

addEventListener("pagehide", () => {
  for (const element of document.querySelectorAll("[data-contents]")) {
    hadContents = true;
    element.remove();
  }
});

addEventListener("pageshow", ({ persisted }) => {
  if (persisted && hadContents) location.reload();
  else if (persisted) usePreferences();
});

// Login links

/** Logs in with the token in the fragment of the page's address, and removes it from the address. */
function followLoginLink() {
  const form = document.getElementById("login");
  const token = new URLSearchParams(location.hash.slice(1)).get("token");
  if (!(form instanceof HTMLFormElement) || !token) return;
  history.replaceState(null, "", location.pathname + location.search);
  for (const [name, value] of Object.entries({ token, from_link: "true" })) {
    const field = form.elements.namedItem(name);
    if (field instanceof HTMLInputElement) field.value = value;
  }
  form.requestSubmit();
}

// Shortcuts

let chordEnds = 0;

document.addEventListener("keydown", (event) => {
  if (event.key === "Escape") closeMenus(null);
  const fields = "input:not([type=checkbox], [type=radio]), textarea, select";
  const isTyping = event.target instanceof Element && event.target.matches(fields);
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
  const isChord = event.timeStamp < chordEnds;
  chordEnds = event.key === "g" ? event.timeStamp + CHORD_MS : 0;
  const link = isChord ? document.querySelector(`a[data-key="${CSS.escape(event.key)}"]`) : null;
  if (link instanceof HTMLAnchorElement) link.click();
  else if (event.key === "/") document.getElementById("search")?.focus();
  else if (event.key === "?") showHelp();
  else return;
  event.preventDefault();
});

root.toggleAttribute("data-scripted", true);
usePreferences();
addEventListener("storage", usePreferences);
document.addEventListener("ordo:changed", () => showTimes(document));
addEventListener("hashchange", followLoginLink);
followLoginLink();
void stayLive();
for (const form of document.querySelectorAll("form[data-continue]")) {
  if (form instanceof HTMLFormElement) form.requestSubmit();
}

export {};
