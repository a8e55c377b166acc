// Continues a search of the message browser step by step, until it ends or is canceled. Without this script, the link
// "Continue" takes one step. It also unfolds the filters on a phone.

const scan = document.getElementById("scan");
const state = document.getElementById("scan-state");
const cancel = document.getElementById("cancel");
const onward = document.getElementById("continue");

/** @type {AbortController | null} */
let running = null;

/**
 * Replaces an element by its counterpart in another page. Messages stay ticked.
 * @param {string} id
 * @param {Document} page
 */
function take(id, page) {
  const [shown, fresh] = [document.getElementById(id), page.getElementById(id)];
  if (!shown || !fresh) return;
  const boxes = (/** @type {Element} */ within) => [...within.querySelectorAll("input")];
  const ticked = new Set(boxes(shown).flatMap((box) => (box.name && box.checked ? [box.value] : [])));
  for (const box of boxes(fresh)) box.checked = ticked.has(box.value);
  shown.replaceWith(fresh);
}

/**
 * Takes one step, and returns whether another is needed.
 * @param {AbortSignal} signal
 */
async function step(signal) {
  const response = await fetch(onward?.getAttribute("href") ?? "", { headers: { "Ordo-Refresh": "1" }, signal });
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  if (response.status === 401) location.reload();
  // Trying again would not help.
  const refusal = page.getElementById("refusal");
  if (refusal) {
    document.getElementById("results")?.replaceWith(refusal);
    return false;
  }
  if (!response.ok || !page.getElementById("results")) {
    throw new Error(page.querySelector("#failure h1")?.textContent ?? "The console returned an error");
  }
  // The session had dropped the search, and has begun it again.
  if (response.redirected) history.replaceState(history.state, "", response.url);
  const next = page.getElementById("continue")?.getAttribute("href");
  const size = (/** @type {Document} */ of) => of.querySelectorAll("#results :is(tr, li)").length;
  // Replacing the list takes the focus from it, so an unchanged one stays.
  if (!next || size(page) !== size(document)) take("results", page);
  take("progress", page);
  document.dispatchEvent(new Event("ordo:changed"));
  if (next) onward?.setAttribute("href", next);
  return Boolean(next);
}

/**
 * @param {boolean} isRunning
 * @param {string} text
 */
function show(isRunning, text) {
  const hasFocus = scan?.contains(document.activeElement);
  cancel?.toggleAttribute("hidden", !isRunning);
  onward?.toggleAttribute("hidden", isRunning);
  state?.replaceChildren(text);
  if (hasFocus) (isRunning ? cancel : onward)?.focus();
}

async function run() {
  const { signal } = (running = new AbortController());
  history.replaceState(null, "");
  show(true, "Searching…");
  try {
    while (await step(signal));
    scan?.remove();
    document.getElementById("announcer")?.replaceChildren("The search has ended.");
  } catch (error) {
    if (signal.aborted) return;
    const isOffline = error instanceof TypeError || !(error instanceof Error);
    show(false, `${isOffline ? "The console does not respond" : error.message}. The search has stopped.`);
  }
}

cancel?.addEventListener("click", () => {
  running?.abort();
  // A reload, or the way back to this page, does not continue it.
  history.replaceState({ isCanceled: true }, "");
  show(false, "Canceled.");
});

onward?.addEventListener("click", (event) => {
  event.preventDefault();
  void run();
});

const unfold = document.getElementById("unfold");
unfold?.addEventListener("click", () => {
  unfold.ariaExpanded = String(unfold.ariaExpanded !== "true");
});

if (history.state?.isCanceled) show(false, "Canceled.");
else if (scan) void run();

export {};
