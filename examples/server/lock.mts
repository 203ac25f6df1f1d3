// Holds a lock of `cerrojo serve` while it works. Needs Node.js 26. See docs/server.md.
//
// Run the demo with `node lock.mts report`.
// In your program, write `import { withLock } from "./lock.mts"` and `withLock(name, work, ttl, wait, label)`.
// It throws LockTakenError, LockLostError, or for any other failure their base LockError.
// For a private certificate authority, name its PEM file in NODE_EXTRA_CA_CERTS.

import { randomBytes } from "node:crypto";
import { hostname } from "node:os";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

const env = (name: string): string | undefined => (process.env[name] === "" ? undefined : process.env[name]);

const URLS = env("CERROJO_URL") ?? "http://127.0.0.1:7420";
// A token from a file may have a line end or a byte order mark. An error about them would show the token.
const BEARER = (env("CERROJO_BEARER") ?? "").replace(/[^ -~]/g, "").trim();
const CALL_MS = 5000;
const COPY_MS = 10_000;
// The work gets a quarter of the TTL to stop, and at most this.
const GRACE_MS_MAX = 5000;

/** The lock was not granted, or is lost. */
export class LockError extends Error {
  override name = "LockError";
}
/** Someone else had the lock until the wait ended. */
export class LockTakenError extends LockError {
  override name = "LockTakenError";
}
/** The lock is no longer held. */
export class LockLostError extends LockError {
  override name = "LockLostError";
}

/** Pass `token` to the resource. Call `check` before each step, and pass `lost` to what takes a signal. */
export interface Lease {
  token: bigint | null;
  lost: AbortSignal;
  check(): void;
}

type Answer = { server: number; sent: number; status: number; text: string };
type Grant = { owner: string; token: string | null; renewAt: number; stopAt: number };
type GrantJson = { owner: string; token: string | null; waited_ms: number; valid_for_ms: number };

const now = (): number => performance.now();
const msUntil = (time: number): number => Math.max(0, Math.ceil(time - now()));

/** Reads both `http://A,B` and `http://A,http://B`. */
function servers(list: string): string[] {
  const parts = list.split("://").length === 2 ? /^([^/]*\/\/)([^/]*)(.*)$/.exec(list) : null;
  const [, scheme = "", hosts = list, path = ""] = parts ?? [];
  const urls = hosts.split(",").map((host) => (scheme + host.trim() + path).trim());
  if (!urls.every((url) => /^https?:\/\/([\w.-]+|\[[\w:.]+\])(:\d+)?(\/[\w.~%/-]*)?$/.test(url))) {
    // It leaves out the value, which may have a secret.
    throw new LockError("CERROJO_URL must look like http://A:7420,B:7420 or http://A:7420,http://B:7420");
  }
  return urls.map((url) => url.replace(/\/+$/, ""));
}

/** 0 is no answer. A proxy can send any error, so only the server's 410 refuses a renewal. */
function isFinal(path: string, status: number): boolean {
  return path === "renew" ? [200, 410].includes(status) : status < 500 && ![0, 408, 429].includes(status);
}

async function post(server: number, url: string, body: string, limitMs: number, stop: AbortSignal): Promise<Answer> {
  const headers = { "Content-Type": "application/json", ...(BEARER ? { Authorization: `Bearer ${BEARER}` } : {}) };
  const [sent, limit] = [now(), AbortSignal.timeout(limitMs)];
  try {
    const response = await fetch(url, { method: "POST", headers, body, signal: AbortSignal.any([stop, limit]) });
    return { server, sent, status: response.status, text: await response.text() };
  } catch (error) {
    return { server, sent, status: 0, text: limit.aborted ? "no answer" : String((error as Error).cause ?? error) };
  }
}

function grantOf({ sent, status, text }: Answer, ttl: number): Grant {
  if (status === 409) throw new LockTakenError(`${status} ${text}`);
  if (status === 410) throw new LockLostError(`${status} ${text}`);
  if (status !== 200) throw new LockError(`${status} ${text}`);
  const { owner, token, waited_ms, valid_for_ms } = JSON.parse(text) as GrantJson;
  const [start, usable] = [sent + waited_ms, valid_for_ms - Math.min((ttl * 1000) / 4, GRACE_MS_MAX)];
  return { owner, token, renewAt: start + usable / 3, stopAt: start + usable };
}

/** Holds the lock while `work` runs. Times are in seconds. Throws unless the lock was held throughout. */
export async function withLock<T>(
  name: string,
  work: (lease: Lease) => Promise<T>,
  ttl = 30,
  wait = 60,
  label?: string,
): Promise<T> {
  const [urls, lost] = [servers(URLS), new AbortController()];
  let grant: Grant = { owner: randomBytes(16).toString("hex"), token: null, renewAt: 0, stopAt: 0 };
  let preferred = 0;

  function check(): void {
    // The check reads the clock itself: after a pause or a blocked event loop, it runs before the renewer.
    if (now() >= grant.stopAt) lose("no renewal in time");
    lost.signal.throwIfAborted();
  }

  function lose(reason: string): void {
    if (lost.signal.aborted) return;
    lost.abort(new LockLostError(reason));
    console.error(`lost the lock: ${reason}`);
  }

  /** Sends copies to the next servers, from 1 s after the answer is due. The first answer counts. */
  async function call(path: string, fields: object, deadline: number, due = now()): Promise<Answer> {
    const body = JSON.stringify({ name, owner: grant.owner, ...fields });
    const [copies, stop] = [new Map<number, Promise<Answer>>(), new AbortController()];
    let [server, sendAt] = [preferred, 0];
    try {
      while (now() < deadline && (path === "release" || !lost.signal.aborted)) {
        if (now() >= sendAt) {
          const url = `${urls[server % urls.length]}/v1/${path}`;
          copies.set(server, post(server, url, body, msUntil(due) + COPY_MS, stop.signal));
          // At a fixed rate, a round-robin balancer could send every copy to the same server.
          [server, sendAt] = [server + 1, Math.max(due + 1000, now() + 500 + Math.random() * 500)];
        }
        const silence = sleep(msUntil(Math.min(sendAt, deadline)), null, { signal: stop.signal });
        const answer = await Promise.race([...copies.values(), silence]);
        if (answer === null) continue;
        if (isFinal(path, answer.status)) {
          preferred = answer.server;
          return answer;
        }
        copies.delete(answer.server);
        console.error(`retrying ${path}: ${answer.status || answer.text}`);
        sendAt = Math.min(sendAt, now() + (answer.status === 429 ? 1000 : 100 + Math.random() * 400));
      }
    } finally {
      stop.abort();
    }
    throw new LockError(`${path}: no answer in time`);
  }

  async function acquire(): Promise<void> {
    const end = now() + wait * 1000;
    let within: string | undefined = "1s";
    let answer: Answer;
    for (;;) {
      const identity = { host: hostname(), pid: process.pid, label };
      const fields = { ttl: `${ttl}s`, wait: `${msUntil(end)}ms`, answer_within: within, ...identity };
      answer = await call("acquire", fields, end + CALL_MS, within ? now() + 1000 : end);
      if (within && answer.status === 400 && answer.text.includes("answer_within")) {
        within = undefined; // A server of 0.1.0 waits in one request.
      } else if (answer.status !== 202) {
        break;
      } else if (!(JSON.parse(answer.text) as { queued: boolean }).queued) {
        preferred += 1; // Its store does not answer.
      }
    }
    grant = grantOf(answer, ttl);
    // After a late answer, little of the validity is left.
    if (now() >= grant.renewAt) await renew(now() + ttl * 1000);
  }

  async function renew(deadline: number): Promise<void> {
    const renewed = grantOf(await call("renew", { ttl: `${ttl}s` }, deadline), ttl);
    if (renewed.token !== grant.token) throw new LockLostError("its token changed");
    grant = renewed;
  }

  async function keep(): Promise<void> {
    try {
      while (!lost.signal.aborted) {
        await sleep(msUntil(grant.renewAt), null, { signal: lost.signal });
        await renew(grant.stopAt);
      }
    } catch (error) {
      lose((error as Error).message);
    }
  }

  try {
    await acquire();
    void keep();
    check();
    const result = await work({ token: grant.token === null ? null : BigInt(grant.token), lost: lost.signal, check });
    check();
    return result;
  } catch (error) {
    // What `lost` has aborted throws an error of its own kind.
    if (error instanceof Error && error.name === "AbortError") lost.signal.throwIfAborted();
    throw error;
  } finally {
    // This stops the renewer, and work that has outlived the block.
    lost.abort(new LockLostError("the lock is released"));
    // Also after a failed acquire: a request without an answer may have been granted.
    // If this fails, the TTL frees the lock.
    await call("release", {}, now() + CALL_MS).catch(() => null);
  }
}

// Your work goes here.
async function work(lease: Lease): Promise<void> {
  console.log(`holding with token ${lease.token}`);
  for await (const line of createInterface({ input: process.stdin })) {
    lease.check();
    console.log(`wrote ${line} with token ${lease.token}`);
  }
}

if (import.meta.main) {
  const name = process.argv[2] ?? "report";
  const ttl = Number(env("CERROJO_TTL_SECONDS") ?? 30);
  withLock(name, work, ttl, 60, env("CERROJO_LABEL")).catch((error: unknown) => {
    console.error(`failed: ${String(error)}`);
    process.exit(1);
  });
}
