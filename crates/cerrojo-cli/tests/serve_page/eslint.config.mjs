import js from "@eslint/js";
import typescript from "typescript-eslint";

export default [
  js.configs.recommended,
  ...typescript.configs.recommended,
  // `tsc` finds unknown names, and knows those of the browser.
  { files: ["page.js"], languageOptions: { sourceType: "script" }, rules: { "no-undef": "off" } },
];
