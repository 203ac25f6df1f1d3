// Waits that end when what they wait for is broken.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";

/** Only a failing test comes near it. */
export const LIMIT_MS = 60_000;

/** Waits until `read` gives `wanted`, or a text that matches it. */
export async function eventually<T>(read: () => T | Promise<T>, wanted: T | RegExp): Promise<void> {
  for (const end = performance.now() + LIMIT_MS; ; await sleep(20)) {
    const found = await read();
    if (wanted instanceof RegExp ? wanted.test(String(found)) : isDeepStrictEqual(found, wanted)) return;
    if (performance.now() > end) assert.deepEqual(found, wanted);
  }
}
