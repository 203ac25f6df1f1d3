// The page behind a proxy.

import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import { createServer, request } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { eventually } from "../eventually.ts";
import { order } from "../orders.ts";
import { bearerOf, Server } from "../server.ts";
import type { Site } from "../site.ts";

/** Balances all servers of the test. To such a host name over plain HTTP, a browser sends no `Sec-Fetch-Site`. */
async function startNginx(directives: string): Promise<string> {
  return (await order("nginx", directives)).replace("127.0.0.1", "locks.test");
}

export async function behind_nginx_with_two_servers_the_page_lists_stays_live_and_breaks(site: Site) {
  const options = ["--store", `local:${mkdtempSync(`${tmpdir()}/store-`)}`, "--without-credentials"];
  const servers = [await Server.start(...options), await Server.start(...options)];
  await servers[0].acquire("a");
  const url = await startNginx("proxy_set_header Host $http_host; proxy_read_timeout 5s;");
  const tab = await site.open(url, { pace: "unpolled" });
  await tab.isLive();
  await tab.lists(["a"]);
  await tab.shows("#server-name", new RegExp(`\\((${servers.map(({ url }) => new URL(url).host).join("|")})\\)$`));
  await tab.button("Break a").click();
  await tab.button("Break at expiry").click();
  await tab.lists(["a broken"]);
  await servers[1].acquire("b");
  await tab.lists(["a broken", "b"]);
  await servers[0].acquire("c");
  await tab.lists(["a broken", "b", "c"]);

  // Nothing happens for longer than nginx waits for a line.
  const streams = tab.count("events");
  await eventually(async () => parseInt((await tab.texts("tbody .since"))[2]) >= 6, true);
  await servers[1].acquire("d");
  await tab.lists(["a broken", "b", "c", "d"]);
  assert.equal(tab.count("events"), streams);
}

export async function a_break_behind_nginx_without_the_host_header_is_refused_with_the_remedy(site: Site) {
  const server = await Server.withClients([]);
  await server.acquire("report");
  const tab = await site.open(await startNginx(""));
  await tab.signIn(bearerOf("test"));
  await tab.button("Break report").click();
  await tab.button("Break at expiry").click();
  await tab.shows("#break-problem", /\bHost\b.* Nothing was broken\.$/);
  assert.equal(await server.state("report"), "held");
}

export async function under_a_proxys_path_and_without_events_the_page_polls(site: Site) {
  const server = await Server.start();
  const proxy = createServer((asked, answer) => {
    const path = asked.url!.replace("/tools/locks", "");
    if (path.startsWith("/v1/events")) return answer.writeHead(502).end("<h1>Bad Gateway</h1>");
    const onward = request(server.url + path, { method: asked.method, headers: asked.headers });
    onward.on("response", (got) => got.pipe(answer.writeHead(got.statusCode!, got.headers)));
    asked.pipe(onward.on("error", () => answer.destroy()));
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  const tab = await site.open(`http://127.0.0.1:${(proxy.address() as AddressInfo).port}/tools/locks/`);
  await tab.shows("#liveness", ["Not live: refreshed every 3 s"]);
  await server.acquire("report");
  await tab.button("Break report").click();
  await tab.button("Break at expiry").click();
  await tab.lists(["report broken"]);
  proxy.close();
}
