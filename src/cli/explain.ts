/** Prints a section of the pages for bad days, because a host has no copy of them and may be offline. */
import { NotFound, type Run } from './command.js';
import type { explanationJson } from './json/maintenance.js';
import type { JsonOf } from './json/shape.js';

/** The build defines both from docs/ (plugin/build/cli.sh). */
declare const TROUBLESHOOTING_PAGE: string;
declare const RECOVERY_PAGE: string;

/**
 * Returns the sections of Markdown pages, with plain text for their links. The key is the topic: the heading
 * as in a link, such as `a-pool-is-in-memory`.
 */
export function sectionsOf(pages: readonly string[]): Map<string, string> {
  const sections = pages.flatMap((page) => page.split(/^## /m).slice(1));
  return new Map(
    sections.map((section) => {
      const [heading = ''] = section.split('\n');
      const topic = heading
        .toLowerCase()
        .replaceAll(/[^\w ]/g, '')
        .replaceAll(' ', '-');
      const text = section.replaceAll(/\[([^\]]+)\]\([^)]+\)/g, '$1').replaceAll(/ {2,}\|/g, ' |');
      return [topic, `${text.replaceAll(/-{4,}/g, '---').trimEnd()}\n`];
    }),
  );
}

/** Runs `explain`. Without a topic, it lists them. */
export const explain: Run<unknown, JsonOf<typeof explanationJson>> = ({ names: [topic] }) => {
  const sections = sectionsOf([TROUBLESHOOTING_PAGE, RECOVERY_PAGE]);
  const text = topic === undefined ? `${[...sections.keys()].join('\n')}\n` : sections.get(topic);
  if (text === undefined)
    throw new NotFound(`there is no topic "${topic ?? ''}": "docker openebs explain" lists them`);
  return Promise.resolve({ text, document: { text } });
};
