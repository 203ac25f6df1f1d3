// Holds a lock of `cerrojo serve` while it works. Needs Node.js 20. See docs/server/examples.md.

import { randomBytes } from "node:crypto";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

const SERVER = (process.env.CERROJO_URL ?? "http://127.0.0.1:7420").replace(/\/+$/, "");
const BEARER = process.env.CERROJO_BEARER;
// 502 comes from a load balancer whose server gave no answer.
const RETRY = [429, 502, 503, 504];
const CALL_MS = 5000;

interface Grant {
  owner: string;
  token: string | null;
  valid_for_ms: number;
  waited_ms: number;
  /** When the request was sent. */
  sent: number;
}

/** Pass `token` to the resource. Call `check` before each step, and pass `lost` to what takes a signal. */
export interface Lease {
  token: bigint | null;
  lost: AbortSignal;
  check(): void;
}

const now = (): number => performance.now();
const msUntil = (time: number): number => Math.max(0, Math.ceil(time - now()));
const renewAt = (grant: Grant): number => grant.sent + grant.waited_ms + grant.valid_for_ms / 3;
const validUntil = (grant: Grant): number => grant.sent + grant.waited_ms + grant.valid_for_ms;

async function post(path: string, body: object, limitMs: number): Promise<[Response, string]> {
  const headers = { "Content-Type": "application/json", ...(BEARER ? { Authorization: `Bearer ${BEARER}` } : {}) };
  const signal = AbortSignal.timeout(Math.ceil(limitMs));
  const answer = await fetch(`${SERVER}/v1/${path}`, { method: "POST", headers, body: JSON.stringify(body), signal });
  return [answer, await answer.text()];
}

/** Repeats a request until the deadline. */
async function call(path: string, body: object, deadline: number, limitMs: number, stop?: AbortSignal): Promise<Grant> {
  for (let sent = now(); sent < deadline; sent = now()) {
    let pauseMs = 100 + Math.random() * 400;
    const result = await post(path, body, Math.min(limitMs, deadline - sent)).catch((error: Error) => error);
    if (result instanceof Error) {
      console.error(`retrying ${path}: ${result.cause ?? result}`);
    } else {
      const [answer, text] = result;
      if (answer.status === 200) return { ...JSON.parse(text), sent };
      if (!RETRY.includes(answer.status)) throw new Error(`${path}: ${answer.status} ${text}`);
      pauseMs += 1000 * (Number(answer.headers.get("Retry-After")) || 0);
      console.error(`retrying ${path}: ${answer.status}`);
    }
    await sleep(Math.min(pauseMs, msUntil(deadline)), null, { signal: stop });
  }
  throw new Error(`${path}: no answer in time`);
}

/** Holds the lock while `work` runs. Times are in seconds. Throws unless the lock was held throughout. */
export async function withLock<T>(name: string, work: (lease: Lease) => Promise<T>, ttl = 30, wait = 60): Promise<T> {
  const [lost, stop] = [new AbortController(), new AbortController()];
  let owner = randomBytes(16).toString("hex");
  let grant: Grant;
  let keeper: Promise<void> | undefined;

  function lose(reason: Error): void {
    if (lost.signal.aborted || stop.signal.aborted) return;
    lost.abort(reason);
    console.error(`lost the lock: ${reason.message}`);
  }

  function check(): void {
    // It reads the clock itself: after a pause or a blocked event loop, it runs before the keeper.
    if (now() >= validUntil(grant)) lose(new Error("its validity ended"));
    lost.signal.throwIfAborted();
  }

  async function renew(deadline: number): Promise<void> {
    const renewed = await call("renew", { name, owner, ttl: `${ttl}s` }, deadline, (ttl * 1000) / 6, stop.signal);
    if (renewed.token !== grant.token) throw new Error("its token changed");
    grant = renewed;
  }

  async function keep(): Promise<void> {
    while (!lost.signal.aborted) {
      await sleep(msUntil(renewAt(grant)), null, { signal: stop.signal });
      await renew(validUntil(grant));
    }
  }

  try {
    const limitMs = wait * 1000 + CALL_MS;
    grant = await call("acquire", { name, owner, ttl: `${ttl}s`, wait: `${wait}s` }, now() + limitMs, limitMs);
    owner = grant.owner;
    // After a long wait or a late answer, little of the validity is left.
    if (now() >= renewAt(grant)) await renew(now() + ttl * 1000);
    keeper = keep().catch(lose);
    check();
    const result = await work({ token: grant.token === null ? null : BigInt(grant.token), lost: lost.signal, check });
    check();
    return result;
  } finally {
    stop.abort();
    await keeper;
    // Also after a failed acquire: a request without an answer may have been granted.
    // If this fails, the lock was not ours, or the TTL frees it.
    await call("release", { name, owner }, now() + CALL_MS, CALL_MS).catch(() => {});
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

try {
  await withLock(process.argv[2] ?? "report", work, Number(process.env.CERROJO_TTL_SECONDS ?? 30));
} catch (error) {
  console.error(`failed: ${error}`);
  process.exit(1);
}
