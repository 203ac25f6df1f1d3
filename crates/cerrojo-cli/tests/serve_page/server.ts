// A real `cerrojo serve`, as another client sees it.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { renameSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { eventually } from "./eventually.ts";
import { order } from "./orders.ts";

export type Client = { name: string; rights: string[]; prefixes?: string[] };
export type Grant = { name: string; owner: string; token: string | null };
type Lock = { held: boolean; broken: boolean; held_for_ms: number };
export type Fields = Record<string, string | number | boolean>;

const CLIENTS_FILE = `${tmpdir()}/clients.toml`;
const TEST: Client = { name: "test", rights: ["acquire", "look", "break"] };

export const bearerOf = (name: string): string => `${name}-0123456789abcdef0123456789abcdef`;

/** The fields for an owner id that is shown as these eight digits. */
export const ownedBy = (digits: string): Fields => ({ owner: digits.padEnd(32, "0") });

export function writeClients(clients: Client[]): void {
  const entry = ({ name, rights, prefixes = [""] }: Client) => {
    const sha256 = createHash("sha256").update(bearerOf(name)).digest("hex");
    const lines = Object.entries({ name, sha256, prefixes, rights }).map(([key, value]) => `${key} = ${JSON.stringify(value)}\n`);
    return `[[client]]\n${lines.join("")}`;
  };
  writeFileSync(`${CLIENTS_FILE}.new`, [TEST, ...clients].map(entry).join(""));
  renameSync(`${CLIENTS_FILE}.new`, CLIENTS_FILE);
}

export class Server {
  url = "";
  #headers: Record<string, string> = {};

  static async start(...options: string[]): Promise<Server> {
    return Object.assign(new Server(), { url: await order("serve", ...options) });
  }

  /** An approximate store. */
  static async onRedis(): Promise<Server> {
    return Server.start("--store", `redis://${await order("redis")}`);
  }

  static async withClients(clients: Client[]): Promise<Server> {
    writeClients(clients);
    const server = await Server.start("--tokens", CLIENTS_FILE);
    server.#headers = { authorization: `Bearer ${bearerOf(TEST.name)}` };
    return server;
  }

  acquire(name: string, fields: Fields = {}): Promise<Grant> {
    return this.post("acquire", { name, ttl: "1h", wait: 0, ...fields });
  }

  /** Returns once the lock is clearly older than the next one. */
  async acquireApart(name: string, fields: Fields = {}): Promise<Grant> {
    const grant = await this.acquire(name, fields);
    await eventually(async () => (await this.#ask<Lock>(`lock?${new URLSearchParams({ name })}`)).held_for_ms >= 100, true);
    return grant;
  }

  async acquireAll(names: string[]): Promise<void> {
    for (let at = 0; at < names.length; at += 50) await Promise.all(names.slice(at, at + 50).map((name) => this.acquire(name)));
  }

  async release({ name, owner }: Grant): Promise<void> {
    await this.post("release", { name, owner });
  }

  /** Returns once the waiter is in the queue. It leaves when the result is called. */
  async enqueue(name: string, fields: Fields): Promise<() => void> {
    const count = async () => (await this.#ask<{ waiters: unknown[] }>(`waiters?${new URLSearchParams({ name })}`)).waiters.length;
    const [before, wait] = [await count(), new AbortController()];
    this.#ask("acquire", { method: "POST", body: JSON.stringify({ name, ttl: "1h", ...fields }), signal: wait.signal }).catch(() => {});
    await eventually(count, before + 1);
    return () => wait.abort();
  }

  async state(name: string): Promise<"free" | "held" | "broken"> {
    const { held, broken } = await this.#ask<Lock>(`lock?${new URLSearchParams({ name })}`);
    return broken ? "broken" : held ? "held" : "free";
  }

  post<Answer>(request: string, fields: Fields): Promise<Answer> {
    return this.#ask(request, { method: "POST", body: JSON.stringify(fields) });
  }

  async #ask<Answer>(path: string, options: RequestInit = {}): Promise<Answer> {
    // A kept connection would not survive a restart.
    const answer = await fetch(`${this.url}/v1/${path}`, { ...options, headers: { ...this.#headers, connection: "close" } });
    const text = await answer.text();
    assert.ok(answer.ok, `${path}: ${text}`);
    return JSON.parse(text);
  }
}
