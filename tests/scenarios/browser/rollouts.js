// A visitor loads a site with hashed scripts throughout five rolling updates and a rollback. No request may fail.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { launch, open } from "./chromium.js";
import { apply, eventually, wharf, HOSTS } from "./cluster.js";

const SITE = "hashed.test";
/** The time for which the visitor stays on a page. */
const READING_MS = 100;
/** Each command, and the version that serves after it. */
const CHANGES = [
  ...["2", "3", "4", "5", "6"].map((version) => [`set env -n shop hashed VERSION=${version} --wait`, version]),
  ["rollout undo -n shop hashed --wait", "5"],
];

/** Opens a tab without a cache, so that each page requests all its files. Status 503 is a fault here too. */
async function openVisitor(browser) {
  const { page, faults } = await eventually(() => open(browser, `https://${SITE}/`));
  const session = await page.context().newCDPSession(page);
  await session.send("Network.enable");
  await session.send("Network.setCacheDisabled", { cacheDisabled: true });
  await eventually(() => load({ page, faults: [] }));
  faults.length = 0;
  page.on("requestfailed", (request) => faults.push(`${request.failure().errorText} for ${request.url()}`));
  page.on("response", (response) => response.status() === 503 && faults.push(`503 for ${response.url()}`));
  return { page, faults };
}

/** Loads the page, waits for its scripts, and returns its version. */
async function load({ page, faults }) {
  assert.equal((await page.goto(`https://${SITE}/`)).status(), 200);
  await eventually(async () => assert.ok(faults.length > 0 || (await page.textContent("h1")), "no script has run"));
  assert.deepEqual(faults, []);
  const version = await page.title();
  assert.equal(await page.textContent("h1"), version);
  return version;
}

/** Loads pages until the command has ended, and returns their versions. */
async function loadDuring(visitor, command) {
  const versions = [await load(visitor)];
  const ended = wharf(command).then(() => true);
  while (!(await Promise.race([ended, sleep(READING_MS)]))) versions.push(await load(visitor));
  return [...versions, await load(visitor)];
}

await wharf([...apply("hashed"), "--wait"]);
const browser = await launch({ [SITE]: HOSTS["host-1"].address });
try {
  const visitor = await openVisitor(browser);
  for (const [command, version] of CHANGES) {
    const versions = await loadDuring(visitor, command);
    console.log(`wharf ${command}: ${versions.length} pages`);
    assert.equal(versions.at(-1), version);
  }
} finally {
  await browser.close();
}
