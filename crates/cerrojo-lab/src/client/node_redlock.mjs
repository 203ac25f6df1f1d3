// A scenario's client with the lock of node-redlock, unchanged. Its orders and replies are those of messages.rs.
//
// It works as soon as `acquire` returns, and never compares `lock.expiration` with the clock. The history still
// counts it as sure only until that expiration, since the library promises no more.

import { once } from "node:events";
import { appendFileSync } from "node:fs";
import { createRequire } from "node:module";
import { connect } from "node:net";
import { createInterface } from "node:readline";

const require = createRequire(`${process.env.PACKAGES}/`);
const Redis = require("./ioredis");
const { default: Redlock, ExecutionError } = require("./redlock");

const input = createInterface({ input: process.stdin });
// The lab has gone.
input.once("close", () => process.exit(0));
const lines = input[Symbol.asyncIterator]();
const hear = async () => JSON.parse((await lines.next()).value);
const say = (reply) => console.log(JSON.stringify(reply));

const setup = await hear();
const { client, lock: name, ttl_ms } = setup;
const nodes = setup.url.split(",").map((address) => new Redis(`redis://${address}`));
const redlock = new Redlock(nodes);
// Each vote against is an event. Without a listener it would end the program.
redlock.on("error", () => {});
// As on servers that are in use, a vote then takes one round trip.
await Promise.all(nodes.map((node) => node.script("LOAD", redlock.scripts.acquireScript.value)));

let [calls, lock, lastRead] = [0, null, 0];
const orders = {
  acquire: () => acquire({ retryCount: -1 }),
  try_acquire: () => acquire({ retryCount: 0 }),
  read: () => access(null),
  write: () => access(lastRead),
  look: () => ({ reply: "seen", is_sure: isSure() }),
  release,
};
say({ reply: "done" });
while (true) {
  say(await orders[(await hear()).order]());
}

async function acquire(settings) {
  const id = ++calls;
  record("ask", { id, op: "acquire", name, owner: `${client}/${id}`, ttl_ms });
  lock = await redlock.acquire([name], ttl_ms, settings).catch(refused);
  if (!lock) {
    record("answer", { id, outcome: "refused" });
    return { reply: "refused", refusal: "taken" };
  }
  const left_ms = lock.expiration - Date.now();
  record("answer", { id, outcome: "ok", owner: owner() });
  if (left_ms > 0) {
    record("sure", { name, owner: owner(), until_ns: now() + left_ms * 1e6 });
  }
  return { reply: "granted", expired_ms: left_ms > 0 ? null : -left_ms };
}

async function release() {
  const id = ++calls;
  record("done", { name, owner: owner() });
  record("ask", { id, op: "release", name, owner: owner() });
  const released = await redlock.release(lock, { retryCount: 0 }).catch(refused);
  record("answer", { id, outcome: released ? "ok" : "refused" });
  return { reply: "done" };
}

// `after` is null for a read.
async function access(after) {
  const storage = connect(setup.storage_port, "127.0.0.1");
  const request = { client, sent_ns: now(), counter: { name: "counter", token: null }, after };
  storage.write(`${JSON.stringify(request)}\n`);
  const [line] = await once(createInterface({ input: storage }), "line");
  storage.end();
  lastRead = JSON.parse(line);
  return { reply: "accessed", access: { admitted: lastRead }, is_sure: isSure() };
}

function refused(error) {
  if (error instanceof ExecutionError) {
    return null;
  }
  throw error;
}

function isSure() {
  return lock !== null && lock.expiration > Date.now();
}

// Half of the value, as in Cerrojo's recorder.
function owner() {
  return lock.value.slice(0, 16);
}

function record(event, fields) {
  appendFileSync(setup.history, `${JSON.stringify({ event, at_ns: now(), client, ...fields })}\n`);
}

// A number is exact to 128 ns for 36 years after the machine's start.
function now() {
  return Number(process.hrtime.bigint() + BigInt(process.env.CLOCK_OFFSET_NS));
}
