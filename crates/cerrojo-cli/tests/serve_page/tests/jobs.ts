// The table of jobs.

import { bearerOf, type Fields, type Grant, Server } from "../server.ts";
import type { Site } from "../site.ts";

export async function jobs_show_how_they_last_ran_until_they_are_forgotten_or_the_client_signs_out(site: Site) {
  const server = await Server.withClients([]);
  const start = async (name: string, fields: Fields) => (await server.post<{ grant: Grant }>("once", { name, ttl: "1h", ...fields })).grant;
  const finish = ({ name, owner }: Grant, exit_code: number) => server.post("finish", { name, owner, exit_code, took: "75s" });
  await finish(await start("cleanup", { per: "15m", since: "2020-06-15T12:00:00Z" }), 3);
  await server.release(await start("migrate", { key: "<b>v7</b>" }));
  const report = await start("report", { at: "30 2 * * *", zone: "Europe/Madrid", host: "app-1", pid: 4711 });
  const tab = await site.open(server.url);
  await tab.signIn(bearerOf("test"));
  await tab.shows("#job-rows th", ["cleanup every 15m", "migrate once for each key", "report 30 2 * * * in Europe/Madrid"]);
  await tab.shows("#job-rows tr:nth-child(1)", /failed exit code 3 for .*2020.* took 1 min 15 s 127.0.0.1 none .*2020.* missed$/);
  await tab.shows("#job-rows tr:nth-child(2)", /died perhaps before it started for <b>v7<\/b> /);
  await tab.shows("#job-rows tr:nth-child(3)", /running for .* app-1, pid 4711 none [^m]+$/);
  await finish(report, 0);
  await tab.shows("#job-rows .tag", ["failed", "missed", "died", "succeeded"]);

  await tab.button("Pause").click();
  await tab.assertAccessible();
  await tab.page.setViewportSize({ width: 360, height: 700 });
  await tab.assertFits();
  await tab.button("Resume").click();
  await server.post("forget", { name: "cleanup", all: true });
  await tab.shows("#job-rows .mono", ["migrate", "report"]);
  await tab.search("app-1");
  await tab.shows("#job-rows .mono", ["report"]);
  await tab.button("Sign out").click();
  await tab.shows("#jobs", []);
}
