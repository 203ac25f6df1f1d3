// Lets Node.js 20 run TypeScript, with the packages of the folder `NODE_FOLDER`.

import { readFile } from "node:fs/promises";
import { createRequire, register } from "node:module";
import { pathToFileURL } from "node:url";
import { isMainThread } from "node:worker_threads";

const parentURL = pathToFileURL(`${process.env.NODE_FOLDER}/package.json`).href;
if (isMainThread) register(import.meta.url);

/** @type {import("node:module").ResolveHook} */
export function resolve(specifier, context, next) {
  const isPackage = context.parentURL?.endsWith(".ts") && !specifier.startsWith(".");
  return next(specifier, isPackage ? { ...context, parentURL } : context);
}

/** @type {import("node:module").LoadHook} */
export async function load(url, context, next) {
  if (!url.endsWith(".ts")) return next(url, context);
  const { transformSync } = createRequire(parentURL)("amaro");
  const { code } = transformSync(await readFile(new URL(url), "utf8"), { mode: "strip-only" });
  return { format: "module", source: code, shortCircuit: true };
}
