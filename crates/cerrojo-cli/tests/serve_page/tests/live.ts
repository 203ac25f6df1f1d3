// How the table follows the store.

import assert from "node:assert/strict";
import { order } from "../orders.ts";
import { Server } from "../server.ts";
import type { Site } from "../site.ts";

export async function events_alone_update_the_table_and_the_focus_stays(site: Site) {
  const server = await Server.start();
  const tab = await site.open(server.url, { pace: "unpolled" });
  await tab.isLive();
  await tab.shows("#empty", ["No lock is held."]);
  const grant = await server.acquire("b");
  await tab.button("Break b").focus();
  await Promise.all([server.acquire("a"), server.acquire("c")]);
  await tab.lists(["a", "b", "c"]);
  await tab.focuses("Break b");
  await server.release(grant);
  await tab.lists(["a", "c"]);
  await tab.focuses("c");
  await tab.shows("[role=status], [role=alert]", ["Live", "", "", ""]);
}

export async function a_burst_of_events_makes_two_listings_a_second_at_most(site: Site) {
  const server = await Server.start();
  const tab = await site.open(server.url, { pace: "real" });
  await tab.isLive();
  const start = performance.now();
  const cycles = async (name: string) => {
    for (let left = 15; left > 0; left--) await server.release(await server.acquire(name));
  };
  await Promise.all(["a", "b", "c", "d"].map(cycles));
  await server.acquire("last");
  await tab.lists(["last"]);
  assert.ok(tab.count("locks") <= 4 + (performance.now() - start) / 500, `${tab.count("locks")} listings`);
}

export async function the_page_says_that_the_server_is_gone_and_follows_it_after_a_restart(site: Site) {
  const server = await Server.start();
  await server.acquire("before");
  const tab = await site.open(server.url, { pace: "unpolled" });
  await tab.isLive();
  await order("kill");
  await tab.shows("#liveness", ["Not live"]);
  await tab.shows("#problem", /^The server does not answer\. This list is from \S/);
  await tab.lists(["before"]);
  await tab.button("Break before").click();
  await tab.button("Break at expiry").click();
  await tab.shows("#break-problem", /may be broken/);
  await tab.press("Escape");
  await order("restart");
  await tab.shows("#liveness, #problem", ["Live", ""]);
  await server.acquire("later");
  await tab.lists(["before", "later"]);
}

export async function a_pause_keeps_the_table_and_a_search_still_works(site: Site) {
  const server = await Server.start();
  await server.acquire("a");
  const tab = await site.open(server.url);
  await tab.isLive();
  await tab.button("Pause").click();
  await tab.shows("#liveness", ["Paused"]);
  await server.acquire("b");
  // Timers fire in order, so the page's next poll would come before this one.
  await tab.page.evaluate("new Promise((end) => setTimeout(end, 5000))");
  await tab.lists(["a"]);
  await tab.search("b", "Name starts with");
  await tab.lists(["b"]);
  await server.acquire("b2");
  await tab.button("Resume").click();
  await tab.isLive();
  await tab.lists(["b", "b2"]);
}
