// typescript-eslint needs the API of TypeScript 6, so that is the package `typescript`. `@typescript/native` checks the types.
import js from "@eslint/js";
import typescript from "typescript-eslint";

export default [
  js.configs.recommended,
  ...typescript.configs.recommendedTypeChecked,
  { languageOptions: { parserOptions: { projectService: true } } },
];
