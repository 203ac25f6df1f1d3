// What the table shows.

import assert from "node:assert/strict";
import { eventually } from "../eventually.ts";
import { Server } from "../server.ts";
import type { Site } from "../site.ts";

export async function a_row_has_the_holder_its_token_and_times_that_tick(site: Site) {
  const server = await Server.start();
  const { token } = await server.acquire("report", { host: "app-1", pid: 4711, label: "nightly", ttl: "30m" });
  await server.acquire("stuck", { host: "app-2" });
  await server.post("break", { name: "stuck" });
  const tab = await site.open(server.url, { pace: "unpolled" });
  await tab.lists(["report", "stuck broken"]);
  await tab.shows("tbody .holder", ["nightly app-1, pid 4711", "app-2"]);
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
  await tab.shows("tbody .holder, tbody .waiters", ["one", "three four"]);
  await tab.focuses("report");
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
  const names = [" padded ", markup, "W".repeat(512), "__proto__", "pay\u202egnp.exe", "zero\u200bwidth", "קובץ", "👩\u200d💻"];
  await Promise.all(names.map((name) => server.acquire(name, { host: `<b>${"h".repeat(250)}`, label: `${markup}\u2067` })));
  await server.enqueue(markup, { host: "<i>waiter</i>", label: markup });
  const tab = await site.open(server.url);
  await tab.lists(["U+0020paddedU+0020", markup, names[2], "__proto__", "payU+202Egnp.exe", "zeroU+200Bwidth", ...names.slice(6)]);
  await tab.shows("tr:nth-child(2) :is(.holder, .waiters)", [`${markup}U+2067 <b>${"h".repeat(250)}`, `${markup} <i>waiter</i>`]);
  await tab.button(`Break ${markup}`).click();
  await tab.shows("#break-name", [markup]);
  for (const width of [320, 1000, 1400]) {
    await tab.page.setViewportSize({ width, height: 700 });
    await tab.assertFits();
  }
  await tab.button("Break at expiry").click();
  await tab.shows("#outcome", [`${markup}: Broken. It is free when the lease ends.`]);
  assert.equal(await server.state(markup), "broken");
  assert.equal(await tab.page.locator("img, b, i").count(), 0);
}
