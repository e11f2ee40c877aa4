// Starts Debian's Chromium, and checks what must hold on every page. Run it only inside tests/private-host.

import { existsSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";

// `tests/prepare node` installs the packages there.
const require = createRequire(new URL("../../../target/node/", import.meta.url));
const { chromium } = require("playwright-core");
const axe = require("axe-core");

/** The time limit of each wait, long enough for debug builds on a loaded machine. */
export const SOON_MS = Number(process.env.BROWSER_TIMEOUT_MS ?? 120_000);

export const SIZES = { wide: { width: 1280, height: 800 }, narrow: { width: 390, height: 844 } };
export const SCHEMES = ["light", "dark"];

/** `addresses` maps host names to addresses. No other names are resolved, except for those of this machine. */
export function launch(addresses = {}) {
  const executablePath = process.env.PATH.split(":").map((folder) => join(folder, "chromium")).find(existsSync);
  if (!executablePath) throw new Error("chromium is not in PATH; `tests/prepare browser` installs it");
  const names = Object.entries({ ...addresses, "*.localhost": "127.0.0.1", "*": "~NOTFOUND" });
  const rules = [...names.map(([name, address]) => `MAP ${name} ${address}`), "EXCLUDE 127.0.0.1"];
  const args = ["--disable-gpu", "--disable-quic", "--no-proxy-server", `--host-resolver-rules=${rules.join(", ")}`];
  return chromium.launch({ executablePath, args, timeout: SOON_MS });
}

/**
 * Opens a tab with its own cookies. `faults` collects errors of scripts, messages about the content security policy,
 * error responses, and requests to other hosts than that of `url`. Status 503 is no fault, because a loaded machine can
 * cause an election at any time.
 */
export async function open(browser, url) {
  // The local CA of each cluster is new. Another test checks that Chromium accepts its certificates.
  const context = await browser.newContext({ viewport: SIZES.wide, ignoreHTTPSErrors: true });
  context.setDefaultTimeout(SOON_MS);
  const page = await context.newPage();
  const faults = [];
  const { origin } = new URL(url);
  page.on("pageerror", (error) => faults.push(`${page.url()}: ${error.stack}`));
  page.on("console", (message) => {
    const isAboutResponse = message.text().startsWith("Failed to load resource");
    if (message.type() === "error" && !isAboutResponse) faults.push(`${page.url()}: ${message.text()}`);
  });
  page.on("response", (response) => {
    if (response.status() >= 400 && response.status() !== 503) faults.push(`${response.status()} for ${response.url()}`);
  });
  page.on("request", (request) => {
    const target = new URL(request.url());
    if (target.protocol !== "data:" && target.origin !== origin) faults.push(`${page.url()} requests ${target}`);
  });
  await page.goto(url);
  const visit = async (path) => {
    const until = Date.now() + SOON_MS;
    let response;
    do response = await page.goto(origin + path);
    while (response.status() === 503 && Date.now() < until);
    return response;
  };
  return { page, faults, origin, visit };
}

/** Waits for the parts that a page loads by itself: regions and logs. */
export async function settle(page) {
  await page.locator(".region .loading").first().waitFor({ state: "detached" });
  await page.locator("#log-status", { hasText: "Connecting" }).waitFor({ state: "detached" });
}

/** Changes the size and the colours of a tab, and waits for the transitions that this starts. */
export async function restyle(page, size, colorScheme) {
  await page.setViewportSize(SIZES[size]);
  await page.emulateMedia({ colorScheme });
  await page.waitForFunction(() => !document.getAnimations().some((one) => one instanceof CSSTransition));
}

/** Returns the violations of axe's default rules, of the `extra` ones, and of the width of the window. */
export async function violations(page, extra = []) {
  // The debugging protocol is not subject to the content security policy, so the policy stays in force.
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  return page.evaluate(async (extra) => {
    const rules = Object.fromEntries(extra.map((rule) => [rule, { enabled: true }]));
    const { violations } = await window.axe.run({ resultTypes: ["violations"], preload: false, rules });
    const found = violations.map(({ id, nodes: [first, ...others] }) => {
      const more = others.length > 0 ? ` and ${others.length} more` : "";
      return `${id} at ${first.html.slice(0, 200)}${more}: ${first.failureSummary.replace(/\s+/g, " ")}`;
    });
    const { scrollWidth, clientWidth } = document.documentElement;
    if (scrollWidth > clientWidth) found.push(`the page has ${scrollWidth} pixels in a window of ${clientWidth}`);
    return found;
  }, extra);
}
