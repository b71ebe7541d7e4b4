/**
 * Checks that docs/glossary.md defines the words in the headings and labels of the output, and in the names
 * of commands, and that the code uses no private word for which the trade has its own.
 */
import { globSync, readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { commands } from '../support/commands.js';

const productSection = readFileSync('docs/glossary.md', 'utf8');
const codeSection = readFileSync('src/GLOSSARY.md', 'utf8');

/** Returns the terms of each entry. */
function entriesOf(section: string): string[][] {
  return Array.from(section.matchAll(/^- \*\*\[?([^\]*]+)/gm), ([, terms = '']) =>
    terms.toLowerCase().split(', '),
  );
}

/**
 * Words that the output uses in their usual meaning. A word with a meaning of its own belongs into the
 * glossary.
 */
const plain = new Set(
  `action add address and anonymous answer aside at attributes back begun belongs browse by cancel change commands completion container create created
  damaged dashboard data default deleted details directory disk doctor down download duration earlier empty error event expires explain file find for free from goes health
  here history id image in init inspect install instead into its join joined keeps kept kind label last leave left limit logs ls maintenance mode mounted
  mounts name network newest not notes notified notify object of on other out owner plan plugin problem progress prune reads reason remove repair
  replaces repositories resize restarts revoke rm rule server set since size skipped started state status step stopped stops subject system tags test time to token tried type
  undo update upgrade upload url used value verified version volume warning way writes`.split(/\s+/),
);

/** Column headings, the labels of `facts`, and the titles of the dashboard. */
const labelPatterns = [
  /(?<=(?:table\(\s*|[hH]eads = )\[[^\]]*)'([A-Z ]+)'/g,
  /(?<=(?:facts\(|return )\[[^;]*)\['([\w ]+)', /g,
  /\btitle(?:: '|=")([\w ]{1,25})['"]/g,
];

it('defines each word of a heading, a label or a command that is not plain English', () => {
  const sources = globSync('src/**/cli/**/*.{ts,tsx}').map((file) => readFileSync(file, 'utf8'));
  const labels = labelPatterns.flatMap((pattern) => {
    const found = sources.flatMap((source) =>
      Array.from(source.matchAll(pattern), ([, label = '']) => label),
    );
    expect(found.length).toBeGreaterThan(30);
    return found;
  });
  const terms = new Set(entriesOf(productSection).flat());
  const isKnown = (text: string) =>
    [text, text.replace(/s$/, '')].some((one) => terms.has(one) || plain.has(one));
  const unknown = [...labels, ...commands.map(({ name }) => name)]
    .map((label) => label.toLowerCase().replaceAll('-', ' '))
    .filter((label) => !isKnown(label))
    .flatMap((label) => label.split(' ').filter((word) => !isKnown(word)));
  expect([...new Set(unknown)].toSorted().join(' ')).toBe('');
});

it.each([
  ['product', productSection],
  ['code', codeSection],
])('has the words of the %s in alphabetical order', (_name, section) => {
  const first = entriesOf(section).map(([term]) => term);
  expect(first.length).toBeGreaterThan(20);
  expect(first).toEqual(first.toSorted());
});

/**
 * Each pattern sees names as lower-case words, and spares ordinary English: "filling the disk", "turn it
 * off".
 */
const privateWords = [
  { pattern: /\bparcels?\b/, instead: 'bundle' },
  { pattern: /\bfillings\b|\bfilling\b(?! (?:an?|the|it|its|up)\b)/, instead: 'populating' },
  { pattern: /\b(?:workshops?|workplaces?|shelf|shelves)\b/, instead: 'staging' },
  { pattern: /\bflaws?\b/, instead: 'failure' },
  { pattern: /\bdoubt/, instead: 'unknown, ambiguous or warning' },
  { pattern: /\bwish(?:es)?\b/, instead: 'request' },
  { pattern: /\b(?:im)?patien(?:ce|t)/, instead: 'timeout' },
  {
    pattern: /\b(?:a|has|in|its|next|takes?|the|their|whose) turns?\b|#turns?\b|\bturns? (?:=|ms\b)/,
    instead: 'lock or queue',
  },
  { pattern: /\barrivals?\b|\bis arriving\b/, instead: 'pending join, cutover or takeover' },
  { pattern: /\bstrangers?\b/, instead: 'unauthenticated caller' },
  { pattern: /\bobstacle/, instead: 'blocker or reason' },
  { pattern: /\bsurvey/, instead: 'observe or inspect' },
  { pattern: /\bnamesake/, instead: 'name conflict or same name' },
];

/** `isInDoubt` becomes `is in doubt`, and `PATIENCE_MS` becomes `patience ms`. */
function splitNames(source: string): string {
  return source
    .replaceAll(/([a-z])([A-Z])/g, '$1 $2')
    .replaceAll('_', ' ')
    .toLowerCase();
}

it('uses no private word in the names and comments of the code', () => {
  // Migrations name the fields of the past.
  const files = globSync('{src,plugin}/**/*.{ts,tsx,js,c,h,pm,sh}', { exclude: ['**/migrations.ts'] });
  expect(files.length).toBeGreaterThan(500);
  const found = files.flatMap((file) => {
    const words = splitNames(`${file}\n${readFileSync(file, 'utf8')}`);
    return privateWords.flatMap(({ pattern, instead }) => {
      const [match] = pattern.exec(words) ?? [];
      return match === undefined ? [] : [`${file} says "${match}": use ${instead}`];
    });
  });
  expect(found).toEqual([]);
});
