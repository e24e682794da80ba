import js from '@eslint/js';
import svelte from 'eslint-plugin-svelte';
import { defineConfig } from 'eslint/config';
import globals from 'globals';
import ts from 'typescript-eslint';

export default defineConfig(
  { ignores: ['src/api/types.ts'] },
  js.configs.recommended,
  ts.configs.strict,
  svelte.configs.recommended,
  { languageOptions: { globals: { ...globals.browser, ...globals.node } } },
  { files: ['**/*.svelte', '**/*.svelte.ts'], languageOptions: { parserOptions: { parser: ts.parser } } },
  // The manual's scripts, which scripts/console.sh checks from their own directory.
  {
    files: ['theme/assets/*.js'],
    languageOptions: { sourceType: 'script' },
    rules: { 'svelte/no-inner-declarations': 'off' },
  },
  {
    rules: {
      eqeqeq: 'error',
      'max-lines': ['error', 500],
      // The content security policy blocks style attributes. The style: directive sets properties instead.
      'svelte/prefer-style-directive': 'error',
    },
  },
);
