// What the console adds to pages that work without it: live regions, shortcuts, themes and copy buttons.

const REFRESH_MS = 4000;
const RETRY_MS = 1500;
const REQUEST_TIMEOUT_MS = 30000;
const CHORD_MS = 1500;
const THEME_KEY = "ordo-theme";
const root = document.documentElement;

// Themes

/** @param {string} theme `system`, `light` or `dark` */
function showTheme(theme) {
  root.dataset.theme = theme;
  for (const button of document.querySelectorAll("button[data-theme]")) {
    button.setAttribute("aria-pressed", String(button.getAttribute("data-theme") === theme));
  }
}

/** @param {string | null} chosen the theme to store, or null to use the stored one */
function useTheme(chosen) {
  let theme = chosen;
  try {
    if (chosen) localStorage.setItem(THEME_KEY, chosen);
    theme = localStorage.getItem(THEME_KEY);
  } catch {
    // Where storage is blocked, a choice lasts for this page.
  }
  showTheme(theme ?? "system");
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
  const isLoggedOut = response.type === "opaqueredirect" || response.status === 401;
  return { ok: response.ok, isLoggedOut, page };
}

let updated = new Date();

/** @param {string | null} cause why the page is out of date, or null if it is current */
function showStale(cause) {
  const banner = document.getElementById("stale");
  if (!banner) return;
  if (cause === null) updated = new Date();
  root.toggleAttribute("data-stale", cause !== null);
  banner.hidden = cause === null;
  const time = updated.toISOString().slice(11, 19);
  const text = cause === null ? "" : `Not live: this page shows the state at ${time} UTC. ${cause}`;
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
  else if (button?.dataset.theme) useTheme(button.dataset.theme);
});

document.addEventListener("change", ({ target }) => {
  if (!(target instanceof HTMLInputElement && target.hasAttribute("data-select-all"))) return;
  for (const box of target.closest("table")?.querySelectorAll("tbody input[type=checkbox]:enabled") ?? []) {
    if (box instanceof HTMLInputElement) box.checked = target.checked;
  }
});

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
useTheme(null);
addEventListener("storage", () => useTheme(null));
void stayLive();
for (const form of document.querySelectorAll("form[data-continue]")) {
  if (form instanceof HTMLFormElement) form.requestSubmit();
}

export {};
