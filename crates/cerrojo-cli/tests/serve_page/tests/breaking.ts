// The dialog that breaks a lock.

import assert from "node:assert/strict";
import { ownedBy, Server } from "../server.ts";
import type { Site } from "../site.ts";

/** The first line about each holder, and the sum of several. */
const HOLDERS = "tbody .holder > div > :first-child, .several .holder > div";

export async function the_keyboard_alone_cancels_breaks_at_expiry_and_breaks_now(site: Site) {
  const server = await Server.start();
  await Promise.all([server.acquire("a"), server.acquire("b")]);
  const tab = await site.open(server.url);
  await tab.lists(["a", "b"]);
  await tab.press(...Array(6).fill("Tab"));
  for (const cancel of ["Enter", "Escape"]) {
    await tab.focuses("Break a");
    await tab.press("Enter");
    await tab.focuses("Cancel");
    await tab.press(cancel);
  }
  await tab.focuses("Break a");
  assert.equal(tab.count("break"), 0);

  await tab.press("Enter", "Tab");
  await tab.focuses("Break at expiry");
  await tab.press("Enter");
  await tab.lists(["a broken", "b"]);
  await tab.focuses("Break a");
  assert.equal(await server.state("a"), "broken");

  await tab.press("Tab", "Space", "Shift+Tab", "ArrowDown", "Tab", "Tab");
  await tab.focuses("Break now");
  await tab.press("Enter");
  await tab.shows("#outcome", ["b: Broken and free."]);
  await tab.focuses("a broken");
  assert.equal(await server.state("b"), "free");

  await tab.press("Tab", "Enter", "Tab");
  await tab.focuses("Break now");
  await tab.press("Enter");
  await tab.lists([]);
  await tab.focuses("Held locks");
}

export async function holders_are_shown_with_their_shares_and_broken_alone_or_together(site: Site) {
  const server = await Server.start("--store", "memory:");
  const readers = [];
  for (let at = 1; at <= 7; at++) readers.push(await server.acquire("catalog", { share: "shared", host: `r${at}` }));
  await server.enqueue("catalog", { host: "writer" });
  for (const share of ["2/4", "1/4"]) await server.acquire("gpu", { share, host: "trainer" });
  const tab = await site.open(server.url, { pace: "unpolled" });
  const catalog = (summary: string, ...hosts: number[]) => [summary, ...hosts.map((at) => `r${at}`)];
  const gpu = ["3 of 4 permits", "trainer", "trainer"];
  await tab.shows(HOLDERS, [...catalog("7 readers", 1, 2, 3, 4, 5), ...gpu]);
  await tab.shows("tbody tr:nth-last-child(-n+3) th", ["gpu", "2 of 4 permits of gpu", "1 of 4 permits of gpu"]);
  await tab.shows(".several .waiters", ["writer exclusive", "none"]);
  await tab.button("Show all 7").click();
  await tab.shows(HOLDERS, [...catalog("7 readers", 1, 2, 3, 4, 5, 6, 7), ...gpu]);
  await tab.assertAccessible();

  await tab.button(`Break r2 (${readers[1].owner.slice(0, 8)}) of catalog`).click();
  await tab.page.getByText("Now", { exact: true }).click();
  await tab.button("Break now").click();
  await tab.shows("#outcome", ["catalog: Broken. Its share is free."]);
  await tab.shows(HOLDERS, [...catalog("6 readers", 1, 3, 4, 5, 6, 7), ...gpu]);

  await tab.button("Break all of gpu").click();
  await server.acquire("gpu", { share: "1/4", host: "late", ...ownedBy("1a7e1a7e") });
  await tab.page.getByText("Now", { exact: true }).click();
  await tab.button("Break now").click();
  await tab.shows("#outcome", ["gpu: Broken. Their shares are free."]);
  await tab.shows("tbody tr:nth-last-child(-n+2) .holder", ["1 of 4 permits", "late owner 1a7e1a7e"]);
  await tab.page.setViewportSize({ width: 320, height: 700 });
  await tab.assertFits();
}

export async function a_holder_that_came_after_the_question_is_not_broken(site: Site) {
  const server = await Server.start();
  const first = await server.acquire("report", { host: "first", ...ownedBy("11111111") });
  const tab = await site.open(server.url);
  await tab.button("Break report").click();
  await server.release(first);
  const second = await server.acquire("report", { host: "second", ...ownedBy("22222222") });
  await tab.shows("tbody .holder, #break-holder", ["second owner 22222222", "first owner 11111111"]);
  await tab.page.getByText("Now", { exact: true }).click();
  await tab.button("Break now").click();
  await tab.shows("#outcome", ["report: Not broken. It has another holder now."]);
  assert.equal(await server.state("report"), "held");

  await tab.button("Break report").click();
  await server.release(second);
  await tab.lists([]);
  await tab.button("Break at expiry").click();
  await tab.shows("#outcome", ["report: It was free already."]);
  await tab.focuses("Held locks");
}
