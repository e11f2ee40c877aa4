// @ts-check
// Keeps the page and its regions current, and says when they are not.
//
// Each part with `data-every` is requested again after that pause, while the tab is visible. The answer is merged into
// the DOM, so that focus, selection, scroll positions and the user's input stay. Elements with `data-keep` are left to
// their own scripts.

/** The age, beyond its pause, from which the data of a part is called stale. */
const STALE_AFTER_MS = 2500;
/** Longer than the time after which the dashboard itself gives up. */
const TIMEOUT_MS = 12000;

/**
 * The state of the page or of a region.
 * @typedef {object} Part
 * @property {string} url
 * @property {string} tag The ETag of the shown content.
 * @property {number} freshAt The time of the last good answer.
 * @property {number} dueAt
 * @property {boolean} isLoading
 * @property {string} error The reason of the last failure.
 */

/** @type {WeakMap<HTMLElement, Part>} */
const parts = new WeakMap();
const notice = /** @type {HTMLElement} */ (document.getElementById("stale"));
let watchedSince = Date.now();
let isSignedOut = false;

/**
 * Makes the children of `shown` equal to those of `wanted`. Children with an id are matched by it, others by position.
 * @param {Element} shown
 * @param {Element} wanted
 */
function merge(shown, wanted) {
  const ids = new Set([...wanted.children].map((child) => child.id));
  for (const child of [...shown.children]) if (child.id && !ids.has(child.id)) child.remove();
  let next = shown.firstChild;
  for (const child of [...wanted.childNodes]) {
    const id = child instanceof Element ? child.id : "";
    const old = id ? [...shown.children].find((other) => other.id === id) : next;
    if (!old || old.nodeName !== child.nodeName || (old instanceof Element && old.id !== id)) {
      shown.insertBefore(child, next);
      continue;
    }
    // Moving an element would take its focus, so the nodes before it are removed instead.
    while (next && next !== old) {
      const skipped = next;
      next = next.nextSibling;
      skipped.remove();
    }
    next = old.nextSibling;
    if (old instanceof Element && child instanceof Element) update(old, child);
    else if (old.nodeValue !== child.nodeValue) old.nodeValue = child.nodeValue;
  }
  while (next) {
    const rest = next;
    next = next.nextSibling;
    rest.remove();
  }
}

/**
 * @param {Element} shown
 * @param {Element} wanted
 */
function update(shown, wanted) {
  if (shown.hasAttribute("data-keep") && wanted.hasAttribute("data-keep")) return;
  if (shown instanceof HTMLSelectElement && shown === document.activeElement) return;
  if (shown instanceof HTMLDetailsElement) wanted.toggleAttribute("open", shown.open);
  const isRegion = shown.hasAttribute("data-region") && wanted.hasAttribute("data-region");
  for (const { name } of [...shown.attributes]) if (!wanted.hasAttribute(name)) shown.removeAttribute(name);
  for (const { name, value } of wanted.attributes) if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
  if (!isRegion) merge(shown, wanted);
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
    if (error) element.replaceChildren(error);
    else merge(element, answer.body);
    return;
  }
  // A page that replaces an error, or the other way round, can need other scripts.
  if (answer.scripts.length !== document.scripts.length) return location.reload();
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
  part.isLoading = true;
  try {
    const headers = { "wharf-live": "1", "if-none-match": part.tag };
    const response = await fetch(part.url, { headers, cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS) });
    const answer = new DOMParser().parseFromString(await response.text(), "text/html");
    if (parts.get(element) !== part) return;
    isSignedOut = response.status === 401;
    const isPage = response.ok || answer.getElementById("page") !== null;
    if (response.status !== 304 && (response.status >= 500 || !isPage)) {
      part.error = answer.querySelector(".error p")?.textContent ?? `the dashboard answers with ${response.status}`;
      return;
    }
    if (response.status !== 304) {
      part.tag = response.headers.get("etag") ?? "";
      show(element, answer);
    }
    [part.freshAt, part.error] = [Date.now(), ""];
  } catch {
    part.error = "the dashboard does not answer";
  } finally {
    // An expensive page takes at most half of the cluster's time.
    const took = Math.min(Date.now() - began, STALE_AFTER_MS / 2);
    part.dueAt = Date.now() + Math.max(Number(element.dataset.every), took);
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
  const dueAt = isRendered ? Date.now() + Number(element.dataset.every) : 0;
  const part = { url, tag: "", freshAt: known?.freshAt ?? Date.now(), dueAt, isLoading: false, error: "" };
  parts.set(element, part);
  return part;
}

/** @param {Part | undefined} stale */
function announce(stale) {
  const since = stale && `This page shows the state of ${local(new Date(stale.freshAt)).slice(11)}`;
  const text = !stale ? "" : isSignedOut ? `Your session has ended. ${since}.`
    : `Stale data. ${since}, because ${stale.error || "the cluster has not answered since"}. Retrying.`;
  if ((notice.firstChild?.textContent ?? "") === text) return;
  notice.textContent = text;
  if (stale && isSignedOut) {
    notice.append(Object.assign(document.createElement("a"), { href: location.href, textContent: "Sign in again" }));
  }
}

function tick() {
  if (document.hidden) return;
  const now = Date.now();
  /** @type {Part | undefined} */
  let stale;
  for (const element of document.querySelectorAll("[data-every]")) {
    if (!(element instanceof HTMLElement)) continue;
    const part = partOf(element);
    if (!isSignedOut && !part.isLoading && now >= part.dueAt) void refresh(element, part);
    const waited = now - Math.max(part.freshAt + Number(element.dataset.every), watchedSince);
    if (isSignedOut || waited > STALE_AFTER_MS) stale ??= part;
  }
  announce(stale);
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
