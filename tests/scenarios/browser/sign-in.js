// People sign in at a real provider, with the command line and at the published dashboard.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { SIZES, SOON_MS, launch, violations } from "./chromium.js";
import { ADDRESSES, PUBLISHED, eventually, leader, wharf } from "./cluster.js";
import { ADDRESS, CLIENT, ISSUER, consent, startProvider } from "./provider.js";

const SITE = `https://${PUBLISHED}`;
const COMMAND_LINE = "http://localhost:7381/sign-in/done";
const folder = mkdtempSync(join(tmpdir(), "sign-in-"));
const groups = { ada: ["ops"], bob: ["shop"], eve: ["guests"] };
const provider = await startProvider(folder, [COMMAND_LINE, `${SITE}/sign-in/done`], groups);
const browser = await launch({ ...ADDRESSES, [ADDRESS]: ADDRESS, localhost: "127.0.0.1" });

/** Starts a command without a token, with the contexts of one person. */
function start(person, command, { env = {}, input = "" } = {}) {
  const own = { PATH: process.env.PATH, HOME: join(folder, person), ...env };
  const child = spawn(process.env.WHARF_BIN, Array.isArray(command) ? command : command.split(" "), { env: own, timeout: 2 * SOON_MS });
  child.stdin.end(input);
  let output = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (chunk) => (output += chunk));
  const closed = once(child, "close");
  const prints = (pattern) => eventually(() => pattern.exec(output) ?? assert.fail(`${pattern} is not in: ${output}`));
  const ends = async (code, pattern) => {
    assert.equal((await closed)[0], code, output);
    assert.match(output, pattern);
  };
  return { prints, ends };
}

async function tab(url) {
  const context = await browser.newContext({ ignoreHTTPSErrors: true });
  context.setDefaultTimeout(SOON_MS);
  const page = await context.newPage();
  await page.goto(url);
  return page;
}

async function changeLeader() {
  const before = await leader();
  await wharf("cluster transfer-leader");
  await eventually(async () => assert.notEqual(await leader(), before));
}

/** `meanwhile` runs between the beginning and the end of the sign-in. */
async function loginInBrowser(person, command, meanwhile = () => {}) {
  const login = start(person, command, { env: { BROWSER: "true" } });
  const page = await tab((await login.prints(/sign in at (\S+)\n/))[1]);
  await meanwhile();
  await consent(page, person);
  await page.getByText("You can close this tab").waitFor();
  return login;
}

async function withCommandLine(cluster) {
  const ada = await loginInBrowser("ada", `login ${cluster} --name work`, async () => {
    assert.equal((await fetch(`${COMMAND_LINE.replace("localhost", "127.0.0.1")}?code=a&state=wrong`)).status, 400);
    await changeLeader();
  });
  await ada.ends(0, /signed in as ada@example.com: admin everywhere, until/);
  await start("ada", "token create of-ada --role viewer").ends(0, /wharf_access_/);

  const bob = start("bob", `login ${cluster}`);
  const [, url, code] = await bob.prints(/open (\S+) on any device, and enter the code (\S+)\n/);
  const phone = await tab(url);
  await phone.locator("[name=user_code]").fill(code);
  await changeLeader();
  await phone.getByRole("button", { name: "Continue" }).click();
  await phone.getByText("Confirm Device").waitFor();
  await phone.getByRole("button", { name: "Continue" }).click();
  await consent(phone, "bob");
  await bob.ends(0, /bob@example.com: deployer in namespace shop and viewer everywhere/);
  await start("bob", "run -n shop box:1 -- echo ran").ends(0, /ran/);
  await start("bob", "run -n office box:1 -- echo ran").ends(125, /you may not .* in namespace office/);
  const manifest = "{apiVersion: wharf/v1, kind: Service, metadata: {name: web}, spec: {image: 'box:1', replicas: 0}}";
  await start("bob", "apply -n shop -f -", { input: manifest }).ends(0, /created/);
  assert.match(await wharf("rollout history shop/web -o json"), /bob@example.com/);
  assert.match(await wharf("audit -n shop --verb apply"), /bob@example.com/);

  const eve = await loginInBrowser("eve", `login ${cluster}`);
  await eve.ends(1, /email="eve@example.com" \(not verified.*groups="guests".*--claim sub=eve/s);

  await (await loginInBrowser("ada", "login")).ends(0, /admin everywhere/);
  assert.equal((await wharf("token ls")).match(/^ada@example.com/gm).length, 1);
  groups.ada = [];
  await (await loginInBrowser("ada", "login")).ends(0, /ada@example.com: viewer everywhere.*work is the current/s);
  assert.match(await wharf("token revoke ada@example.com", 1), /1 login of ada@example.com ended/);
  await eventually(() => start("ada", "whoami").ends(1, /run `wharf login`/));
  assert.match(await wharf("token revoke ada@example.com --keep-tokens"), /of-ada; they stay valid/);
  assert.match(await wharf("token revoke ada@example.com --tokens"), /access token of-ada revoked/);
  assert.doesNotMatch(await wharf("token ls"), /of-ada/);
}

async function withDashboard() {
  await wharf(`ui publish ${PUBLISHED} --local-certificate`);
  const page = await eventually(() => tab(`${SITE}/nodes`));
  const button = page.getByRole("link", { name: `Sign in with ${ADDRESS}` });
  await button.waitFor();
  assert.deepEqual(await violations(page), []);
  if (process.env.SCREENSHOTS) await page.screenshot({ path: join(process.env.SCREENSHOTS, "sign-in.png") });
  await button.click();
  await page.locator("[name=login]").waitFor();
  await changeLeader();
  const returning = page.waitForRequest(`${SITE}/sign-in/done?*`);
  await consent(page, "bob");
  await page.waitForURL(`${SITE}/nodes`);
  await page.getByText("bob@example.com").waitFor();
  await page.setViewportSize(SIZES.narrow);
  assert.deepEqual(await violations(page), []);
  if (process.env.SCREENSHOTS) await page.screenshot({ path: join(process.env.SCREENSHOTS, "signed-in.png") });
  const cookies = await page.context().cookies(SITE);

  const returned = (await returning).url();
  await (await tab(returned)).getByText("has not begun in this browser").waitFor();
  await page.goto(returned.replace("state=", "state=x"));
  await page.getByText("has not begun in this browser").waitFor();
  await page.goto(returned);
  await page.getByText("invalid_grant").waitFor();

  await page.goto(`${SITE}/nodes`);
  await page.getByRole("button", { name: "Sign out" }).click();
  await button.waitFor();
  await page.context().addCookies(cookies);
  await eventually(async () => assert.match((await page.goto(`${SITE}/nodes`)).url(), /sign-in/));

  const other = await tab(`${SITE}/sign-in/provider?next=//other.test/`);
  await consent(other, "ada");
  await other.waitForURL(`${SITE}/`);
}

try {
  const set = ["oidc", "provider", "set", ISSUER, "--client-id", CLIENT.client_id, "--ca", provider.ca];
  const env = { WHARF_TOKEN: process.env.WHARF_TOKEN };
  await start("admin", set, { env, input: `${CLIENT.client_secret}\r\n` }).ends(0, /openid email groups/);
  await wharf("oidc add ops --people --claim groups=ops --role admin");
  await wharf("oidc add shop --people --claim groups=shop --role deployer -n shop");
  await wharf("oidc add team --people --claim email=*@example.com --role viewer");
  const cluster = await wharf("oidc cluster");
  await withCommandLine(cluster);
  await withDashboard();

  provider.stop();
  await start("bob", "login --device-code").ends(1, /cannot use the provider/);
  await start("bob", "whoami").ends(0, /^bob@example.com: deployer/m);
  await start("bob", "logout").ends(0, /signed out/);
  await eventually(() => start("bob", "whoami").ends(1, /run `wharf login`/));
} finally {
  provider.stop();
  await browser.close();
}
