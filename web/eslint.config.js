import js from "@eslint/js";
import svelte from "eslint-plugin-svelte";
import ts from "typescript-eslint";

export default [
  { ignores: ["dist", "src/api/schema.d.ts"] },
  js.configs.recommended,
  ...ts.configs.recommended,
  // These rules forbid `{@html}`.
  ...svelte.configs.recommended,
  { files: ["**/*.svelte", "**/*.svelte.ts"], languageOptions: { parserOptions: { parser: ts.parser } } },
  // TypeScript finds undefined names. Lists without a key are replaced as a whole, and reactive state is immutable.
  { rules: { "no-undef": "off", "svelte/require-each-key": "off", "svelte/prefer-svelte-reactivity": "off" } },
];
