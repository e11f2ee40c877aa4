// Checks the dashboard's `live.js` against pages that the test writes, so that it can change them at chosen moments.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

import { SOON_MS } from "./chromium.js";

const SCRIPT = readFileSync(new URL("../../../crates/user/dashboard/assets/live.js", import.meta.url), "utf8");

function render({ names, version }, query) {
  const option = (name) => `<option ${query.get("namespace") === name ? "selected" : ""}>${name}</option>`;
  const row = (name) => `<tr><td><a href="/${name}">${name}</a></td><td>about ${name}</td></tr>`;
  return `<!DOCTYPE html><script type="module" src="/assets/live.js"></script>
    <div id="stale"></div><div id="page" data-every="100"><h1>version ${version}</h1>
    <form id="filter" data-filter><input type="search" name="search" value="${query.get("search") ?? ""}">
    <select name="namespace">${names.map(option).join("")}</select></form>
    <table><tbody>${names.map(row).join("")}</tbody></table>
    <div data-region="/region" data-every="100"></div></div>`;
}

export async function checkUpdates(browser) {
  const page = await browser.newPage();
  page.setDefaultTimeout(SOON_MS);
  const state = { names: ["b", "c", "d"], version: 0, regionStatus: 503 };
  await page.route("**", (route) => {
    const { pathname, searchParams } = new URL(route.request().url());
    if (pathname === "/assets/live.js") return route.fulfill({ contentType: "text/javascript", body: SCRIPT });
    if (pathname === "/region") return route.fulfill({ status: state.regionStatus, body: "<p>chart</p>" });
    return route.fulfill({ contentType: "text/html", body: render(state, searchParams) });
  });
  await page.goto("http://live.localhost/");
  // Extensions of browsers add scripts, which must not cause a reload.
  await page.addScriptTag({ content: "window.isSameDocument = true" });
  const change = async (names) => {
    Object.assign(state, { names, version: state.version + 1 });
    await page.getByText(`version ${state.version}`).waitFor();
    assert.deepEqual(await page.getByRole("link").allTextContents(), names);
  };

  await page.getByRole("link", { name: "c" }).focus();
  await page.getByText("about c").selectText();
  for (const names of ["abcd", "cdab", "dabc", "acc", "bc"]) {
    await change([...names]);
    const kept = await page.evaluate(() => [document.activeElement.pathname, getSelection().toString().trim()]);
    assert.deepEqual(kept, ["/c", "about c"], names);
  }

  await page.getByRole("combobox").selectOption("c");
  await page.getByRole("combobox").selectOption("b");
  await page.getByRole("searchbox").pressSequentially("one");
  await change(["a", "b", "c"]);
  await page.keyboard.type(" two");
  await change(["b"]);
  assert.equal(new URL(page.url()).search, "?namespace=b&search=one+two");

  await page.locator("[data-region]").getByText("This part is missing, because the dashboard answers with 503").waitFor();
  await page.locator("#stale:empty").waitFor({ state: "attached" });
  state.regionStatus = 200;
  await page.locator("[data-region]", { hasText: /^chart$/ }).waitFor();
  assert.ok(await page.evaluate(() => window.isSameDocument), "the page was loaded again");
  await page.close();
}
