// The rules of .ci/lint-javascript.

import { createRequire } from "node:module";

// `tests/prepare node` installs the packages there.
const require = createRequire(new URL("../target/node/", import.meta.url));
const globals = require("globals");

const message = "Names, labels and log lines must stay text: use textContent, or parse the server's HTML with DOMParser.";
const markup = ["innerHTML", "outerHTML", "insertAdjacentHTML"].map((property) => ({ property, message }));

export default [
  require("@eslint/js").configs.recommended,
  { rules: { eqeqeq: "error", "no-var": "error", "prefer-const": "error" } },
  {
    files: ["crates/**"],
    languageOptions: { globals: globals.browser },
    rules: { "no-restricted-properties": ["error", ...markup] },
  },
  // Tests run in Node.js, and pass some of their functions to the browser.
  { files: ["tests/**", ".ci/**"], languageOptions: { globals: { ...globals.nodeBuiltin, ...globals.browser } } },
];
