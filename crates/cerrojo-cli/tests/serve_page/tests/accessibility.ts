// Screen readers and contrast.

import assert from "node:assert/strict";
import { bearerOf, Server } from "../server.ts";
import type { Site } from "../site.ts";

export async function axe_finds_nothing_in_light_and_dark_and_a_narrow_table_is_still_a_table(site: Site) {
  const server = await Server.withClients([]);
  await server.acquire("report\u200b", { label: "nightly" });
  await server.post("break", { name: "report\u200b" });
  await server.acquireAll(["mail", "x".repeat(512)]);
  for (const host of ["one", "two", "three"]) await server.enqueue("mail", { host });
  // axe-core would take longer under the quick pace's polls.
  const tab = await site.open(server.url, { pace: "unpolled" });
  await tab.signIn("wrong");
  await tab.shows("#login-problem", /\S/);
  await tab.assertAccessible();
  await tab.signIn(bearerOf("test"));
  await tab.isLive();
  await tab.shows("summary", ["1 more"]);
  await tab.assertAccessible();

  await tab.page.setViewportSize({ width: 360, height: 700 });
  const table = tab.page.getByRole("table", { name: "Held locks" });
  const counts = (["row", "columnheader", "rowheader", "cell"] as const).map((role) => table.getByRole(role).count());
  assert.deepEqual(await Promise.all(counts), [4, 7, 3, 18]);
  await tab.button("Break mail").click();
  await tab.assertAccessible();
}
