// Bearer tokens and rights.

import assert from "node:assert/strict";
import { bearerOf, Server, writeClients } from "../server.ts";
import type { Site } from "../site.ts";

export async function a_pasted_bearer_token_lasts_until_the_sign_out_or_its_removal(site: Site) {
  const server = await Server.withClients([{ name: "admin", rights: ["look", "break"] }]);
  await server.acquire("report");
  const tab = await site.open(server.url);
  await tab.shows("h2, #login-problem", ["Sign in", ""]);
  await tab.signIn("wrong");
  await tab.shows("#login-problem", ["The server does not accept this bearer token."]);
  await tab.signIn("contraseña €");
  await tab.shows("#login-problem", /only ASCII/);
  await tab.signIn(` "Bearer ${bearerOf("admin")}" `);
  await tab.isLive();
  await tab.focuses("Held locks");
  await tab.page.reload();
  await tab.button("Break report").click();
  await tab.button("Break at expiry").click();
  await tab.lists(["report broken"]);
  assert.equal(await tab.page.evaluate("localStorage.length + document.cookie + location.search + location.hash"), "0");

  await tab.button("Sign out").click();
  assert.equal(await tab.page.evaluate("sessionStorage.length + rows.size"), 0);
  await tab.shows("#facts", []);
  await tab.signIn(`“${bearerOf("admin")}”`);
  await tab.isLive();
  writeClients([]);
  await tab.shows("h2, tbody th, #login-problem", ["Sign in", "The server does not accept this bearer token."]);
}

export async function a_client_sees_only_its_names_and_what_its_rights_allow(site: Site) {
  const server = await Server.withClients([
    { name: "viewer", rights: ["look"], prefixes: ["billing/", "mail/"] },
    { name: "worker", rights: ["acquire"] },
  ]);
  await Promise.all(["billing/1", "hr/1", "mail/1"].map((name) => server.acquire(name)));
  const tab = await site.open(server.url);
  await tab.signIn(bearerOf("viewer"));
  await tab.isLive();
  await tab.lists(["billing/1", "mail/1"]);
  await tab.shows("#client", ["Client viewer · names that start with billing/, mail/"]);
  await tab.shows("button", ["Sign out", "Pause", "Name", "Since"]);
  await tab.button("Sign out").click();
  await tab.signIn(bearerOf("worker"));
  await tab.shows("#problem", /lacks the right “look”/);
  await tab.lists([]);
  await tab.shows("#facts > div", ["Store local"]);
}
