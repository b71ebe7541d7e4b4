/** Commands and configurations from the documentation, so that tests run what users copy. */
import { readFileSync } from 'node:fs';
import { expect } from 'vitest';

/** The one code block of docs/PAGE.md that contains the text, without the indentation of its list. */
export function blockOf(page: string, text: string): string {
  const markdown = readFileSync(new URL(`../../docs/${page}.md`, import.meta.url), 'utf8');
  const blocks = Array.from(
    markdown.matchAll(/^( *)```\w+\n([^]*?)^\1```$/gm),
    ([, indent = '', block = '']) => block.replaceAll(new RegExp(`^${indent}`, 'gm'), ''),
  );
  const found = blocks.filter((block) => block.includes(text));
  expect(found, `blocks with "${text}" in docs/${page}.md`).toHaveLength(1);
  return found[0]!;
}

/** A block of docs/traefik.md, changed as its section "With published ports" says. */
export function withPublishedPorts(text: string): string {
  const block = blockOf('traefik', text)
    .replace(', "network": "proxy"', '')
    .replace(/^networks:[^]*/m, '');
  return block.replace('    networks: [proxy]\n', block.includes('ports:') ? '' : "    ports: ['80']\n");
}
