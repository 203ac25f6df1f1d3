// Runs the tests that driver.rs names. After a failed one, driver.rs starts this program anew.

import { existsSync } from "node:fs";
import { chromium } from "playwright-core";
import { lines, say } from "./orders.ts";
import { Site } from "./site.ts";

const executablePath = process.env.PATH?.split(":").map((folder) => `${folder}/chromium`).find(existsSync);
// A request to elsewhere is reported, but reaches nobody.
const hosts = "MAP locks.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1";
const args = [`--host-resolver-rules=${hosts}`, "--no-proxy-server", "--disable-gpu", "--disable-quic"];
const browser = await chromium.launch({ executablePath, args });
const page = await browser.newPage({ locale: "en-GB" });

for await (const name of lines) {
  const [group, test] = name.split("::");
  const site = new Site(page);
  try {
    await (await import(`./tests/${group}.ts`))[test](site);
    await site.finish();
    say("passed");
  } catch (error) {
    say("failed", `${(error as Error).stack}\n${await site.describe()}`);
  }
}
await browser.close();
process.exit();
