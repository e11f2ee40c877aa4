// The parts of `bench dashboard` that run in Chromium.
//
//   measure.js pages ADDRESS ROUNDS PATH...   times and sizes of pages, without a cache
//   measure.js hold ADDRESS                   prints a line, and keeps the first page open until the input ends
//   measure.js logs ADDRESS PATH              the log view of tests/fixtures/scenes/flood.yaml

import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

import { launch, open } from "./chromium.js";

const LOG_SECONDS = 30;

const [mode, address, ...args] = process.argv.slice(2);
const browser = await launch();
const tab = await open(browser, address);
const { page } = tab;

const median = (numbers) => [...numbers].sort((a, b) => a - b)[numbers.length >> 1];

/** Runs in the browser. Returns the time until the content was painted, and the bytes of all responses with headers. */
async function loaded() {
  const painted = await new Promise((resolve) => {
    const observer = new PerformanceObserver((list) => resolve(list.getEntries().at(-1).startTime));
    observer.observe({ type: "largest-contentful-paint", buffered: true });
  });
  const [navigation] = performance.getEntriesByType("navigation");
  // Fetches are the updates of the open page.
  const assets = performance.getEntriesByType("resource").filter((entry) => entry.initiatorType !== "fetch");
  const bytes = [navigation, ...assets].reduce((sum, entry) => sum + entry.transferSize, 0);
  return { answered: navigation.responseEnd, painted, bytes };
}

async function pages(rounds, ...paths) {
  const session = await page.context().newCDPSession(page);
  console.log(`\n${"page in Chromium".padEnd(30)}  answered     shown  with assets`);
  for (const path of paths) {
    const all = [];
    for (let round = 0; round < Number(rounds); round++) {
      await page.goto("about:blank");
      await session.send("Network.clearBrowserCache");
      const response = await tab.visit(path);
      if (!response.ok()) throw new Error(`${path} answers with ${response.status()}`);
      all.push(await page.evaluate(loaded));
    }
    const [answered, painted, bytes] = ["answered", "painted", "bytes"].map((key) => median(all.map((one) => one[key])));
    const cell = (number, unit, width) => `${Math.round(number)} ${unit}`.padStart(width);
    console.log(path.padEnd(30) + cell(answered, "ms", 10) + cell(painted, "ms", 10) + cell(bytes / 1000, "KB", 13));
  }
}

async function hold() {
  console.log("open");
  await once(process.stdin.resume(), "end");
}

/** Runs in the browser. Records long tasks, and the times from each key to the next frame. */
function observe() {
  const seen = (window.seen = { tasks: [0], keys: [] });
  const observer = new PerformanceObserver((list) => seen.tasks.push(...list.getEntries().map((task) => task.duration)));
  observer.observe({ type: "longtask" });
  addEventListener("keydown", ({ timeStamp }) => {
    requestAnimationFrame(() => setTimeout(() => seen.keys.push(performance.now() - timeStamp)));
  });
}

async function logs(path) {
  await tab.visit(path);
  const log = page.getByRole("log");
  const newest = () => log.evaluate(({ textContent: text }) => parseInt(text.slice(text.lastIndexOf("request=") + 8)));
  await log.getByText("request=").first().waitFor();
  await sleep(2000);
  await page.evaluate(observe);
  const [first, began] = [await newest(), Date.now()];
  while (Date.now() - began < LOG_SECONDS * 1000) {
    await page.keyboard.press("Shift");
    await sleep(200);
  }
  const rate = ((await newest()) - first) / ((Date.now() - began) / 1000);
  const { tasks, keys } = await page.evaluate(() => window.seen);
  const elements = await page.evaluate(() => document.querySelectorAll("*").length);
  const heap = await page.evaluate(() => performance.memory.usedJSHeapSize);
  console.log(`\nthe log view, for ${LOG_SECONDS} s of 5,000 lines per second`);
  console.log(`its newest line advances by ${Math.round(rate)} per second`);
  console.log(`from a key to the next frame: median ${Math.round(median(keys))} ms, at most ${Math.round(Math.max(...keys))} ms`);
  console.log(`tasks of more than 50 ms: ${tasks.length - 1}, the longest ${Math.max(...tasks)} ms`);
  console.log(`${elements} elements, ${Math.round(heap / 2 ** 20)} MiB of JavaScript heap`);
}

try {
  await { pages, hold, logs }[mode](...args);
} finally {
  await browser.close();
}
