// Run from the repository's root, so that it covers the console's script too.

import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  { files: ["crates/web/assets/**"], languageOptions: { globals: globals.browser } },
  // Tests pass functions to the browser.
  { files: ["tests/web/**"], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
