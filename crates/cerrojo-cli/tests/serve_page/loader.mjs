// Lets the tests import the packages of the folder `NODE_FOLDER`.

import { registerHooks } from "node:module";
import { pathToFileURL } from "node:url";

const parentURL = pathToFileURL(`${process.env.NODE_FOLDER}/package.json`).href;

registerHooks({
  resolve(specifier, context, next) {
    const isPackage = context.parentURL?.endsWith(".ts") && !specifier.startsWith(".");
    return next(specifier, isPackage ? { ...context, parentURL } : context);
  },
});
