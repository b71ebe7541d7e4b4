/** Commands and configurations from the documentation, so that tests run what users copy. */
import { readFileSync } from 'node:fs';
import { expect } from 'vitest';

/** Returns the section of a page that has this anchor, without the following ones. */
function sectionOf(markdown: string, anchor: string): string {
  const anchorOf = (heading = '') =>
    heading
      .toLowerCase()
      .replaceAll(/[^\w -]/g, '')
      .replaceAll(' ', '-');
  const section = markdown.split(/^## /m).find((text) => anchorOf(text.split('\n')[0]) === anchor);
  if (section === undefined) throw new Error(`the page has no section ${anchor}`);
  return section;
}

/**
 * The code blocks of docs/PAGE.md, without the indentation of their lists.
 * @param page `PAGE`, or `PAGE#ANCHOR` for one of its sections
 */
export function blocksOf(page: string): { language: string; code: string }[] {
  const [name = '', anchor] = page.split('#');
  const whole = readFileSync(new URL(`../../docs/${name}.md`, import.meta.url), 'utf8');
  const markdown = anchor === undefined ? whole : sectionOf(whole, anchor);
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
  expect(found, `blocks with "${text}" in ${page}`).toHaveLength(1);
  return found[0]!.code;
}

/** A block of docs/proxies.md, changed as its section "With published ports" says. */
export function withPublishedPorts(text: string): string {
  const block = blockOf('proxies#one-traefik-for-all-hosts', text)
    .replace(', "network": "proxy"', '')
    .replace(/^networks:[^]*/m, '');
  return block.replace('    networks: [proxy]\n', block.includes('ports:') ? '' : "    ports: ['80']\n");
}

/** The text of a file in docs/examples. */
export function exampleOf(name: string): string {
  return readFileSync(new URL(`../../docs/examples/${name}`, import.meta.url), 'utf8');
}
