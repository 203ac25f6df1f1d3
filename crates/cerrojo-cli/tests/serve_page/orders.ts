// The lines from and to driver.rs.

import { createInterface } from "node:readline";

export const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

export function say(...words: string[]): void {
  console.log(JSON.stringify(words));
}

/** `Servers::obey` in driver.rs lists the orders. Returns where the server is. */
export async function order(...words: string[]): Promise<string> {
  say(...words);
  const { value, done } = await lines.next();
  if (done) throw new Error(`no answer to ${words}`);
  return value;
}
