/** Commands and configurations from the documentation, so that tests run what users copy. */
import { readFileSync } from 'node:fs';
import { expect } from 'vitest';

/** The code blocks of docs/PAGE.md, without the indentation of their lists. */
export function blocksOf(page: string): { language: string; code: string }[] {
  const markdown = readFileSync(new URL(`../../docs/${page}.md`, import.meta.url), 'utf8');
  return Array.from(
    markdown.matchAll(/^( *)```(\w+)\n([^]*?)^\1```$/gm),
    ([, indent = '', language = '', code = '']) => ({
      language,
      code: code.replaceAll(new RegExp(`^${indent}`, 'gm'), ''),
    }),
  );
}

/**
 * The one code block of docs/PAGE.md that contains the text. Give both as literals, so that
 * unit/pages.test.ts finds the call.
 */
export function blockOf(page: string, text: string): string {
  const found = blocksOf(page).filter(({ code }) => code.includes(text));
  expect(found, `blocks with "${text}" in docs/${page}.md`).toHaveLength(1);
  return found[0]!.code;
}

/** A block of docs/traefik.md, changed as its section "With published ports" says. */
export function withPublishedPorts(text: string): string {
  const block = blockOf('traefik', text)
    .replace(', "network": "proxy"', '')
    .replace(/^networks:[^]*/m, '');
  return block.replace('    networks: [proxy]\n', block.includes('ports:') ? '' : "    ports: ['80']\n");
}
