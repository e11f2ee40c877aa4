// The three hosts that tests/suites/several_hosts/dashboard.rs has started, and the scenes that scripts set up on them.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import { SOON_MS } from "./chromium.js";

/** The socket, the address and the process ids of server and agent, by the name of the host. */
export const HOSTS = JSON.parse(process.env.HOSTS);
/** The address of an administrator's `wharf ui`. */
export const DASHBOARD = process.env.DASHBOARD;
export const PUBLISHED = "dashboard.test";
/** The names that Chromium has to resolve. */
export const ADDRESSES = { [PUBLISHED]: HOSTS["host-1"].address };

export const ROLLED_BACK = 3;
export const AWAITS_PROMOTION = 10;

/** The pages that need no object. */
export const LISTS = ["/", "/services", "/jobs", "/releases", "/routes", "/volumes", "/configs", "/images", "/nodes", "/events", "/audit"];
/** The pages of the objects in healthy.yaml. */
export const DETAILS = [
  ...["", "/logs", "/history", "/events"].map((tab) => `/services/shop/web${tab}`),
  "/services/shop/checkout",
  "/services/shop/db",
  "/jobs/shop/report",
  "/jobs/shop/report/logs",
  "/volumes/shop/orders.1",
  "/actions/backup?namespace=shop&name=orders.1",
  "/configs/shop/settings",
  "/nodes/host-1",
  "/loss",
  "/actions/scale?namespace=shop&name=web&replicas=5",
  "/actions/drain?node=host-1",
];

/** Runs a command with the administrator's token, checks its exit code, and returns its output. */
export async function wharf(command, expected = 0) {
  const args = Array.isArray(command) ? command : command.split(" ");
  const { code, stdout, stderr } = await new Promise((resolve) => {
    execFile(process.env.WHARF_BIN, args, { timeout: 2 * SOON_MS }, (error, stdout, stderr) => {
      resolve({ code: error ? (error.code ?? error.signal) : 0, stdout, stderr });
    });
  });
  assert.equal(code, expected, `wharf ${args.join(" ")} exits with ${code}:\n${stdout}${stderr}`);
  return stdout.trim();
}

/** Returns the command that applies files of `tests/fixtures/scenes`. */
export function apply(...scenes) {
  const folder = new URL("../../fixtures/scenes/", import.meta.url);
  return ["apply", ...scenes.flatMap((name) => ["-f", fileURLToPath(new URL(`${name}.yaml`, folder))])];
}

/** Calls `check` until it throws no error, and returns its result. At the deadline, throws its last error. */
export async function eventually(check) {
  const began = Date.now();
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() - began > SOON_MS) throw error;
    }
    await sleep(Math.min(100 + (Date.now() - began) / 10, 1000));
  }
}

/** Returns the name of the leader's host. */
export function leader() {
  return eventually(async () => (await wharf("cluster status")).match(/^leader +(host-\d)/m)[1]);
}

/** Suspends processes while `work` runs. Like a lost host, they neither answer nor close their connections. */
export async function without(pids, work) {
  for (const pid of pids) process.kill(pid, "SIGSTOP");
  try {
    await work();
  } finally {
    for (const pid of pids) process.kill(pid, "SIGCONT");
  }
}
