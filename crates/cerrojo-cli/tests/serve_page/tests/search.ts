// Search, order and pages.

import assert from "node:assert/strict";
import { ownedBy, Server } from "../server.ts";
import type { Site } from "../site.ts";

export async function a_search_finds_names_by_their_start_and_survives_a_reload(site: Site) {
  const server = await Server.start();
  const odd = "a b+c&d=#%ñ/";
  await Promise.all([`${odd}1`, "billing/1", "billing/2", "old-billing/1"].map((name) => server.acquire(name)));
  const tab = await site.open(`${server.url}/#prefix=billing/`);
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

export async function a_search_finds_any_part_of_a_name_and_each_fact_of_a_holder(site: Site) {
  const server = await Server.start("--store", "memory:");
  await server.acquire("billing/Invoices", { label: "Nightly export", host: "app-1", pid: 4711, ...ownedBy("5f0c6a1e") });
  await server.acquire("mail/invoices", { host: "app-2", pid: 47, ...ownedBy("aa4711aa") });
  for (let at = 1; at <= 7; at++) await server.acquire("catalog", { share: "shared", host: `reader-${at}`, ...ownedBy(`bbbbbbb${at}`) });
  const [billing, mail] = ["billing/Invoices", "mail/invoices"];
  const tab = await site.open(`${server.url}/#search=VOICE`);
  await tab.lists([billing, mail]);
  const searches: [string, string[]][] = [
    ["nightly", [billing]], ["app-2", [mail]], ["4711", [billing]], ["47", [mail]], ["5F0C", [billing]], ["5f0", []],
    ["aa4711aa".padEnd(32, "0"), [mail]], ["app-1, pid\u00a04711 owner 5f0c6a1e", [billing]], ["mail app-1", []], ["invoices app", [billing, mail]],
  ];
  for (const [words, names] of searches) {
    await tab.search(words);
    await tab.lists(names);
  }
  await tab.search("mail/", "Name starts with");
  await tab.lists([mail]);
  assert.equal(new URL(tab.page.url()).hash, "#prefix=mail%2F&search=invoices+app");
  await tab.search("<b>");
  await tab.shows("#empty", ["No held lock that starts with mail/ matches <b>."]);

  await tab.page.goto(`${server.url}/#search=reader-7`);
  await tab.shows("tbody .holder", ["7 readers Show all 7", "reader-7 owner bbbbbbb7"]);
  await tab.shows("#count, #found", ["1 of 3 locks", "1 of 3 locks"]);
  await tab.button("Show all 7").click();
  await tab.shows(".member .holder", /^reader-1 .*reader-7 /);
}

export async function the_keyboard_sorts_by_age_and_a_row_that_moves_keeps_the_focus(site: Site) {
  const server = await Server.start("--store", "memory:");
  const first = await server.acquireApart("b", { share: "shared" });
  for (const name of ["c", "a"]) await server.acquireApart(name);
  const tab = await site.open(server.url, { pace: "unpolled" });
  const isSorted = async (column: string, direction: string, names: string[]) => {
    await tab.shows("tbody tr:not(.member) th", names);
    await tab.shows(`[aria-sort=${direction}]`, [column]);
    await tab.shows("[aria-sort]", [column]);
  };
  await isSorted("Name", "ascending", ["a", "b", "c"]);
  await tab.button("Since").press("Enter");
  await isSorted("Since", "ascending", ["b", "c", "a"]);
  await tab.shows("#found", ["3 locks, the oldest first"]);
  await tab.press("Space");
  await isSorted("Since", "descending", ["a", "c", "b"]);
  assert.equal(new URL(tab.page.url()).hash, "#sort=newest");
  await tab.page.reload();
  await isSorted("Since", "descending", ["a", "c", "b"]);

  await tab.button("Break all of b").focus();
  await server.acquire("b", { share: "shared" });
  await server.release(first);
  await isSorted("Since", "descending", ["b", "a", "c"]);
  await tab.focuses("Break all of b");

  await tab.page.setViewportSize({ width: 320, height: 700 });
  await tab.button("Name").click();
  await isSorted("Name", "ascending", ["a", "b", "c"]);
  assert.equal(new URL(tab.page.url()).hash, "");
}

export async function the_search_and_the_order_cover_more_locks_than_one_answer_has(site: Site) {
  const server = await Server.start("--store", "memory:");
  await server.acquire("zebra", { label: "forgotten" });
  await server.acquireAll(Array.from({ length: 1000 }, (_, at) => `job/${1000 + at}`));
  const tab = await site.open(`${server.url}/#sort=oldest`, { pace: "unpolled" });
  await tab.shows("#count, #page", ["1,001 locks", "Page 1 of 21"]);
  await tab.search("job/10");
  await tab.shows("#count, #page", ["100 of 1,001 locks", "Page 1 of 2"]);
  const firstPage = await tab.texts("tbody th");
  await tab.button("Next").click();
  await tab.shows("#page, #next[aria-disabled=true]", ["Page 2 of 2", "Next"]);
  assert.equal(new Set([...firstPage, ...(await tab.texts("tbody th"))]).size, 100);
  await tab.search("forgotten");
  await tab.lists(["zebra"]);
  await server.acquire("zoo", { label: "forgotten" });
  await tab.lists(["zebra", "zoo"]);
  await tab.shows("#bound", [""]);
}

export async function a_search_ends_at_its_bound_says_so_and_lets_the_server_rest(site: Site) {
  const server = await Server.start("--store", "memory:");
  // A store without an end, of which each answer has two locks. The older a lock, the later its name.
  const lock = (at: number) => ({ name: `${at}`, owner: "5f0c6a1e", held_for_ms: at === 101 ? null : at * 60_000 });
  const pageAfter = (at: number) => ({ locks: [lock(at + 1), lock(at + 2)], next: `${at + 2}` });
  const tab = await site.open(`${server.url}/#sort=oldest`, {
    prepare: ({ page }) => page.route("**/v1/locks?*", (route) => {
      const after = new URL(route.request().url()).searchParams.get("after");
      return route.fulfill({ json: pageAfter(Number(after ?? 100)) });
    }),
  });
  await tab.shows("#bound", /^Not all locks were read\. .* the first 20 locks by name, up to 120\. Use “Name starts with”/);
  const start = performance.now();
  await tab.shows("#liveness", ["Delayed: many locks to read"]);
  await tab.shows("tbody th", /^120,119,.*,102,101$/);
  await tab.button("Since").click();
  await tab.shows("tbody th", /^102,103,.*,120,101$/);
  await tab.search("121");
  await tab.shows("#empty", ["No held lock that was read matches 121."]);
  await tab.shows("#found", /Not all locks were read/);

  for (const name of ["a", "b", "c"]) await server.release(await server.acquire(name));
  // Timers fire in order, so a listing for these events or for the next poll would come before this one.
  await tab.page.evaluate("new Promise((end) => setTimeout(end, 5000))");
  const scansMax = 1 + Math.floor((performance.now() - start + 2000) / 10_000);
  assert.ok(tab.count("locks") <= 10 * scansMax, `${tab.count("locks")} requests`);
}
