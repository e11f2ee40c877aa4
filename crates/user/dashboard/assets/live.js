// @ts-check
// Keeps the page and its regions current, and says when they are not.
//
// Each part with `data-every` is requested again after that pause, while the tab is visible. The answer is merged into
// the DOM, so that focus, selection, scroll positions and the user's input stay. Elements with `data-keep` are left to
// their own scripts. A region that fails says so itself, and leaves the rest of the page alone.

/** The delay of an answer from which a part is called stale, unless its pause is longer. */
const STALE_AFTER_MS = 2500;
/** Longer than the time after which the dashboard itself gives up. */
const TIMEOUT_MS = 12000;

/**
 * The state of the page or of a region.
 * @typedef {object} Part
 * @property {string} url
 * @property {string} tag The ETag of the shown content.
 * @property {number} freshAt The time of the last good answer, or 0.
 * @property {number} dueAt The time of the next request.
 * @property {number} awaitedSince The time of the first request after the last good answer.
 * @property {boolean} isLoading
 * @property {string} error The reason of the last failure.
 */

/** @type {WeakMap<HTMLElement, Part>} */
const parts = new WeakMap();
const notice = /** @type {HTMLElement} */ (document.getElementById("stale"));
let watchedSince = Date.now();
let isSignedOut = false;

/**
 * Returns the identity of a node among its siblings, or "". A row is known by its name, or else by its words and time.
 * @param {Node} node
 */
function keyOf(node) {
  if (!(node instanceof HTMLTableRowElement)) return node instanceof Element ? node.id : "";
  const name = node.cells[0]?.querySelector("a, strong");
  return `row ${name?.textContent ?? `${node.cells[0]?.textContent} ${node.querySelector("time")?.dateTime}`}`;
}

/** @param {Node} node */
function isInUse(node) {
  const selection = getSelection();
  return node.contains(document.activeElement) || (selection?.type === "Range" && selection.containsNode(node, true));
}

/**
 * Makes the children of `shown` equal to those of `wanted`. They are matched by their keys, or else by position.
 * @param {Element} shown
 * @param {Element} wanted
 */
function merge(shown, wanted) {
  const keys = new Set([...wanted.childNodes].map(keyOf)).add("");
  for (const child of [...shown.children]) if (!keys.has(keyOf(child))) child.remove();
  const unmatched = [...shown.childNodes].map((node) => ({ node, key: keyOf(node) }));
  for (const child of [...wanted.childNodes]) {
    const key = keyOf(child);
    let index = key ? unmatched.findIndex((other) => other.key === key) : 0;
    const old = unmatched[index];
    if (old?.key !== key || old.node.nodeName !== child.nodeName) {
      shown.insertBefore(child, unmatched[0]?.node ?? null);
      continue;
    }
    // Moving a node takes its focus, selection and scroll position. So those before it give way if they may.
    for (; index > 0 && (!unmatched[0]?.key || isInUse(old.node)); index--) unmatched.shift()?.node.remove();
    if (index > 0) unmatched[0]?.node.before(old.node);
    unmatched.splice(index, 1);
    if (old.node instanceof Element && child instanceof Element) update(old.node, child);
    else if (old.node.nodeValue !== child.nodeValue) old.node.nodeValue = child.nodeValue;
  }
  for (const { node } of unmatched) node.remove();
}

/**
 * @param {Element} shown
 * @param {Element} wanted
 */
function update(shown, wanted) {
  if (shown.hasAttribute("data-keep") && wanted.hasAttribute("data-keep")) return;
  const hasFocus = shown === document.activeElement;
  // Its list may be open.
  if (shown instanceof HTMLSelectElement && hasFocus) return;
  if (shown instanceof HTMLDetailsElement) wanted.toggleAttribute("open", shown.open);
  const isRegion = shown.hasAttribute("data-region") && wanted.hasAttribute("data-region");
  const value = isField(wanted) ? wanted.value : "";
  for (const { name } of [...shown.attributes]) if (!wanted.hasAttribute(name)) shown.removeAttribute(name);
  for (const { name, value } of wanted.attributes) if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
  if (!isRegion) merge(shown, wanted);
  // A field that the user has changed no longer follows its attributes.
  if (isField(shown) && !hasFocus && shown.value !== value) shown.value = value;
}

/**
 * @param {Element} element
 * @returns {element is HTMLInputElement | HTMLSelectElement}
 */
function isField(element) {
  return element.matches("[data-filter] :is(input, select)");
}

/**
 * Shows times in the time zone of the browser.
 * @param {ParentNode} root
 */
function localize(root) {
  for (const time of root.querySelectorAll("time")) {
    const at = new Date(time.dateTime);
    if (Number.isNaN(at.getTime())) continue;
    time.title = local(at);
    if (time.hasAttribute("data-local")) time.textContent = time.title;
  }
}

/** @param {Date} at */
function local(at) {
  return new Date(at.getTime() - at.getTimezoneOffset() * 60000).toISOString().slice(0, 19).replace("T", " ");
}

/**
 * @param {HTMLElement} element
 * @param {Document} answer
 */
function show(element, answer) {
  localize(answer);
  if (element.dataset.region) {
    const error = answer.querySelector("#page .error");
    announceIn(element, undefined);
    if (error) element.replaceChildren(error);
    else merge(element, answer.body);
    return;
  }
  // A page that replaces an error, or the other way round, can need other scripts. Extensions add their own.
  const scripts = (/** @type {Document} */ of) => of.querySelectorAll("script[src^='/assets/']").length;
  if (scripts(answer) !== scripts(document)) return location.reload();
  document.title = answer.title;
  for (const id of ["page", "sections"]) {
    const [shown, wanted] = [document.getElementById(id), answer.getElementById(id)];
    if (shown && wanted) update(shown, wanted);
  }
}

/**
 * @param {HTMLElement} element
 * @param {Part} part
 */
async function refresh(element, part) {
  const began = Date.now();
  let isFresh = false;
  part.isLoading = true;
  try {
    const headers = { "wharf-live": "1", "if-none-match": part.tag };
    const response = await fetch(part.url, { headers, cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS) });
    const answer = new DOMParser().parseFromString(await response.text(), "text/html");
    // The user has changed the filter since.
    if (partOf(element) !== part) return;
    isSignedOut = response.status === 401;
    const isPage = response.ok || answer.getElementById("page") !== null;
    if (response.status !== 304 && (response.status >= 500 || !isPage)) {
      part.error = answer.querySelector(".error p")?.textContent ?? `the dashboard answers with ${response.status}`;
      return;
    }
    if (response.status !== 304) {
      // A choice with the focus is left out, so a later answer has to be whole.
      part.tag = document.activeElement instanceof HTMLSelectElement ? "" : (response.headers.get("etag") ?? "");
      show(element, answer);
    }
    [part.freshAt, part.error, isFresh] = [Date.now(), "", true];
  } catch {
    part.error = "the dashboard does not answer";
  } finally {
    // An expensive page takes at most half of the cluster's time.
    const took = Math.min(Date.now() - began, STALE_AFTER_MS / 2);
    part.dueAt = Date.now() + Math.max(Number(element.dataset.every), took);
    if (isFresh) part.awaitedSince = part.dueAt;
    part.isLoading = false;
  }
}

/**
 * Returns the state of a part. It starts anew when the URL changes.
 * @param {HTMLElement} element
 */
function partOf(element) {
  const url = element.dataset.region ?? location.pathname + location.search;
  const known = parts.get(element);
  if (known?.url === url) return known;
  const isRendered = !known && !element.dataset.region;
  const dueAt = Date.now() + (isRendered ? Number(element.dataset.every) : 0);
  const { freshAt = isRendered ? Date.now() : 0, awaitedSince = dueAt, error = "" } = known ?? {};
  const part = { url, tag: "", freshAt, dueAt, awaitedSince: Math.min(awaitedSince, dueAt), isLoading: false, error };
  parts.set(element, part);
  return part;
}

/**
 * @param {string} what
 * @param {Part} stale
 */
function explain(what, { freshAt, error }) {
  const state = freshAt ? `shows the state of ${local(new Date(freshAt)).slice(11)}` : "is missing";
  return isSignedOut ? `Your session has ended. This ${what} ${state}.`
    : `Stale data. This ${what} ${state}, because ${error || "the cluster has not answered"}. Retrying.`;
}

/** @param {Part | undefined} stale */
function announce(stale) {
  const text = stale ? explain("page", stale) : "";
  if ((notice.firstChild?.textContent ?? "") === text) return;
  notice.textContent = text;
  if (stale && isSignedOut) {
    notice.append(Object.assign(document.createElement("a"), { href: location.pathname + location.search, textContent: "Sign in again" }));
  }
}

/**
 * @param {HTMLElement} region
 * @param {Part | undefined} stale
 */
function announceIn(region, stale) {
  const shown = region.querySelector(":scope > .stale");
  const textContent = stale && explain("part", stale);
  if (shown?.textContent === textContent) return;
  shown?.remove();
  if (stale) region.prepend(Object.assign(document.createElement("p"), { className: "notice warning stale", textContent }));
}

function tick() {
  if (document.hidden) return;
  /** @type {Part | undefined} */
  let page;
  // The page precedes its regions.
  for (const element of document.querySelectorAll("[data-every]")) {
    if (!(element instanceof HTMLElement)) continue;
    const part = partOf(element);
    if (!isSignedOut && !part.isLoading && Date.now() >= part.dueAt) void refresh(element, part);
    const waited = Date.now() - Math.max(part.awaitedSince, watchedSince);
    const stale = isSignedOut || waited > Math.max(STALE_AFTER_MS, Number(element.dataset.every)) ? part : undefined;
    if (element.dataset.region) announceIn(element, page ? undefined : stale);
    else page = stale;
  }
  announce(page);
}

document.addEventListener("visibilitychange", () => {
  // The user may have signed in in another tab.
  [watchedSince, isSignedOut] = [Date.now(), false];
  tick();
});

document.addEventListener("input", ({ target }) => {
  const form = target instanceof Element ? target.closest("form[data-filter]") : null;
  if (!(form instanceof HTMLFormElement)) return;
  const url = new URL(location.href);
  url.searchParams.delete("page");
  for (const [name, value] of new FormData(form)) {
    if (value) url.searchParams.set(name, String(value));
    else url.searchParams.delete(name);
  }
  history.replaceState(null, "", url);
});

document.addEventListener("keydown", (event) => {
  const search = document.querySelector("input[type=search]");
  const isTyping = event.target instanceof Element && event.target.matches("input, select, textarea");
  if (event.key !== "/" || event.ctrlKey || event.metaKey || isTyping || !(search instanceof HTMLElement)) return;
  event.preventDefault();
  search.focus();
});

localize(document);
tick();
setInterval(tick, 100);

export {};
