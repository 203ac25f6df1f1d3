// Search and pages.

import assert from "node:assert/strict";
import { Server } from "../server.ts";
import type { Site } from "../site.ts";

export async function a_search_finds_names_by_their_start_and_survives_a_reload(site: Site) {
  const server = await Server.start();
  const odd = "a b+c&d=#%ñ/";
  await Promise.all([`${odd}1`, "billing/1", "billing/2", "old-billing/1"].map((name) => server.acquire(name)));
  const tab = await site.open(`${server.url}/#prefix=bill`);
  const box = tab.page.getByRole("searchbox", { name: "Name starts with" });
  await tab.lists(["billing/1", "billing/2"]);
  await box.fill(odd);
  await tab.lists([`${odd}1`]);
  await tab.shows("#found", ["1 lock"]);
  await tab.page.reload();
  await tab.lists([`${odd}1`]);
  await box.fill("<none>");
  await tab.shows("#empty", ["No held lock starts with <none>."]);
  await box.fill("x".repeat(40_000));
  await tab.shows("#problem", /\S/);
  await box.fill("");
  await tab.shows("#count, #problem", ["4 locks", ""]);
}

export async function a_long_list_has_pages_and_asks_for_few_waiters_at_once(site: Site) {
  const server = await Server.start();
  const names = Array.from({ length: 52 }, (_, at) => `job/${100 + at}`);
  const grants = await Promise.all(names.map((name) => server.acquire(name)));
  const tab = await site.open(server.url, { prepare: ({ page }) => page.route("**/v1/waiters?*", () => {}) });
  await tab.lists(names.slice(0, 50));
  await tab.refreshed();
  assert.ok(tab.count("waiters") <= 6, "three at once, and three more if those time out");
  await tab.button("Next").press("Enter");
  await tab.lists(names.slice(50));
  await tab.focuses("Next");
  await tab.press("Enter");
  await tab.shows("#count", ["2 locks on page 2"]);
  await tab.press("Shift+Tab", "Enter");
  await tab.lists(names.slice(0, 50));
  await tab.press("Tab", "Enter");
  await tab.lists(names.slice(50));
  await Promise.all(grants.slice(50).map((grant) => server.release(grant)));
  await tab.shows("#count, #pages", ["50 locks"]);
  await tab.focuses("Held locks");
}
