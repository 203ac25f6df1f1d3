// Imports the example, and works as scene.rs describes.

import { writeSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { type Lease, LockLostError, LockTakenError, withLock } from "./lock.mts";

const [name = "", label, ttl, wait, stopMs] = process.argv.slice(2);
const say = (event: string) => writeSync(1, `${label} ${event}\n`);

function stop(lease: Lease): void {
  try {
    lease.check();
  } catch (error) {
    if (error instanceof LockLostError) say("stopping");
  }
  setTimeout(say, Number(stopMs), "stopped");
}

async function work(lease: Lease): Promise<void> {
  say(`holding ${lease.token}`);
  lease.lost.onabort = () => stop(lease);
  for await (const line of createInterface({ input: process.stdin })) {
    if (line === "await") await sleep(1e9, null, { signal: lease.lost });
    lease.check();
    say("wrote");
  }
  say("ended");
}

say("started");
try {
  await withLock(name, work, Number(ttl), Number(wait), label);
} catch (error) {
  console.error(String(error));
  process.exit(error instanceof LockLostError ? 1 : error instanceof LockTakenError ? 75 : 2);
}
