// What the table shows.

import assert from "node:assert/strict";
import { hostname } from "node:os";
import { eventually } from "../eventually.ts";
import { order } from "../orders.ts";
import { ownedBy, Server } from "../server.ts";
import type { Site } from "../site.ts";

export async function a_row_has_the_holder_its_owner_its_token_and_times_that_tick(site: Site) {
  const server = await Server.start();
  const { owner, token } = await server.acquire("report", { host: "app-1", pid: 4711, label: "nightly", ttl: "30m" });
  await server.acquire("stuck", ownedBy("5f0c6a1e"));
  await server.post("break", { name: "stuck" });
  const tab = await site.open(server.url, { pace: "unpolled" });
  await tab.lists(["report", "stuck broken"]);
  await tab.shows("tbody .holder", [`nightly app-1, pid 4711 owner ${owner.slice(0, 8)}`, "127.0.0.1 owner 5f0c6a1e"]);
  await tab.shows("#store", ["Fenced store"]);
  assert.equal((await tab.texts("tbody .token"))[0], token);
  await tab.shows("tbody .since", /^[^,]+ s ago \S/);
  await tab.shows("tbody .until", /^in (2\d|30) min \d+ s \S/);
  const [since, until] = await tab.page.locator("time").evaluateAll((times: HTMLTimeElement[]) => times.map((time) => Date.parse(time.dateTime)));
  assert.equal(Math.round((until - since) / 60_000), 30);
  const [before] = await tab.texts("tbody .until div");
  await eventually(async () => (await tab.texts("tbody .until div"))[0] !== before, true);

  const answer = await tab.page.request.get(server.url);
  assert.match(answer.headers()["content-security-policy"], /default-src 'none'/);
}

export async function waiters_are_shown_in_their_order_until_they_leave(site: Site) {
  const server = await Server.onRedis();
  const grant = await server.acquire("report", { host: "holder" });
  const tab = await site.open(server.url);
  await tab.shows("tbody .waiters", ["none"]);
  const leave = [];
  for (const host of ["one", "two", "three", "four"]) leave.push(await server.enqueue("report", { host }));
  await tab.shows("tbody .waiters", ["one two 2 more"]);
  await tab.page.getByText("2 more").press("Enter");
  await tab.shows("tbody .waiters", ["one two 2 more three four"]);
  leave[1]();
  await tab.shows("tbody .waiters", ["one three 1 more four"]);
  await tab.focuses("1 more");
  await server.release(grant);
  await tab.shows("tbody .holder > div > :first-child, tbody .waiters", ["one", "three four"]);
  await tab.focuses("report");
}

export async function the_page_names_its_store_without_the_login_and_its_server(site: Site) {
  const redis = await order("redis");
  const server = await Server.start("--store", `redis://default:secret@${redis}`);
  const tab = await site.open(server.url);
  await tab.shows("#facts > div", [`Store redis://${redis}`, `Server ${hostname()} (${new URL(server.url).host})`]);

  // A server of 0.1.0 behind the same balancer tells neither.
  const json = { version: "0.1.0", fenced: false, client: "old", rights: ["look"], prefixes: [""] };
  await tab.page.route("**/v1/info", (route) => route.fulfill({ json }));
  await tab.shows("#facts, #version", ["0.1.0"]);
}

export async function an_approximate_store_says_so_and_has_no_tokens(site: Site) {
  const server = await Server.onRedis();
  await server.acquire("report");
  const tab = await site.open(server.url);
  await tab.shows("#store", ["Approximate store"]);
  await tab.lists(["report"]);
  await tab.shows(".token", []);
  await tab.button("Break report").click();
  await tab.shows("#now-effect", /nothing protects the resource/);
}

export async function what_a_store_does_not_know_is_not_made_up(site: Site) {
  const server = await Server.start();
  const unknown = { host: null, pid: null, label: null, token: null, held_for_ms: null, ends_in_ms: null };
  const locks = [{ name: "foreign", held: true, owner: "5f0c6a1e", broken: false, ...unknown }];
  const tab = await site.open(server.url, {
    async prepare({ page }) {
      await page.route("**/v1/locks?*", (route) => route.fulfill({ json: { locks, next: null } }));
      await page.route("**/v1/waiters?*", (route) => route.fulfill({ status: 422, json: { kind: "invalid", detail: "no queue" } }));
    },
  });
  await tab.shows("tbody :is(.holder, .since, .until, .waiters)", ["owner 5f0c6a1e", "unknown", "unknown"]);
  await tab.shows("#no-queue", ["This store does not list its waiters."]);
  await tab.refreshed();
  assert.equal(tab.count("waiters"), 1);
}

export async function a_users_text_stays_text_and_fits_any_window(site: Site) {
  const server = await Server.start();
  const markup = `<img src=x onerror="alert('1')"></script>&amp;`;
  const names = [" padded ", markup, "W".repeat(90), "__proto__", "pay\u202egnp.exe", "zero\u200bwidth", "קובץ", "👩\u200d💻"];
  await Promise.all(names.map((name) => server.acquire(name, { host: `<b>${"h".repeat(250)}`, label: `${markup}\u2067` })));
  await server.enqueue(markup, { host: "<i>waiter</i>", label: markup });
  const tab = await site.open(server.url);
  await tab.lists(["U+0020paddedU+0020", markup, names[2], "__proto__", "payU+202Egnp.exe", "zeroU+200Bwidth", ...names.slice(6)]);
  await tab.shows("tr:nth-child(2) :is(.holder > div > :not(.owner), .waiters)", [`${markup}U+2067`, `<b>${"h".repeat(250)}`, `${markup} <i>waiter</i>`]);
  await tab.button(`Break ${markup}`).click();
  await tab.shows("#break-name", [markup]);
  for (const width of [320, 1100, 1400]) {
    await tab.page.setViewportSize({ width, height: 700 });
    await tab.assertFits();
  }
  await tab.button("Break at expiry").click();
  await tab.shows("#outcome", [`${markup}: Broken. It is free when the lease ends.`]);
  assert.equal(await server.state(markup), "broken");
  assert.equal(await tab.page.locator("img, b, i").count(), 0);
}

export async function a_long_name_is_folded_to_both_its_ends_and_can_be_read_and_copied_whole(site: Site) {
  const server = await Server.start();
  const names = [`<b>${"W".repeat(508)}1`, `<b>${"W".repeat(508)}2`, `x${"😀".repeat(60)}\u200b${"😀".repeat(60)}\u202e`];
  await server.acquireAll([...names, "z"]);
  const tab = await site.open(server.url);
  const ends = `<b>${"W".repeat(25)}…${"W".repeat(35)}`;
  await tab.shows(".short", [`${ends}1`, `${ends}2`, `x${"😀".repeat(27)}…${"😀".repeat(29)}U+202E`]);
  assert.equal(await tab.page.locator(".gap.code-point").count(), 1, "only the last fold hides an invisible character");

  const cell = tab.page.getByRole("rowheader", { name: `${names[1]} Whole name`, exact: true });
  const height = async () => (await cell.boundingBox())!.height;
  const selection = () => tab.page.evaluate(() => String(getSelection()).trim());
  assert.ok((await height()) < 150);
  await cell.getByRole("button", { expanded: false }).press("Enter");
  assert.ok((await height()) > 250);
  await cell.locator(".whole").click({ clickCount: 3, position: { x: 5, y: 5 } });
  await tab.refreshed();
  assert.equal(await selection(), names[1]);
  for (const width of [320, 1100]) {
    await tab.page.setViewportSize({ width, height: 700 });
    await tab.assertFits();
  }
  await cell.getByRole("button", { expanded: true }).press("Space");
  assert.ok((await height()) < 150);

  await tab.button(`Break ${names[1]}`).click();
  await tab.shows("#break-name .short", [`${ends}2`]);
  await tab.page.getByRole("dialog").getByRole("button", { name: "Whole name" }).click();
  await tab.shows("#break-name", [names[1]]);
  await tab.assertFits();
  await tab.button("Break at expiry").click();
  await tab.shows("#outcome .short", [`${ends}2`]);
}
