/** The output of each command `ls`: its table and its filters have the same columns. */
import { quote, splitPair } from '../../lib/text.js';
import { exitCodes, Failure, type Output } from '../command.js';
import { table } from './table.js';

/** `listOptions` in commands/shared.ts declares them. */
export interface ListOptions {
  readonly filter: readonly string[];
  readonly quiet: boolean;
}

export type Filter<Item> = (item: Item, value: string) => boolean;

export interface Listing<Item> {
  readonly items: readonly Item[];
  readonly heads: readonly string[];
  readonly rowOf: (item: Item) => readonly string[];
  /** What `--quiet` shows. By default, the first column. */
  readonly idOf?: (item: Item) => string;
  /** Filters beside those of the columns, or instead of them. */
  readonly filters?: Readonly<Record<string, Filter<Item>>>;
}

/**
 * Lists the items that match the filters.
 * @throws Failure `usage` for an invalid filter
 */
export function listOf<Item>(listing: Listing<Item>, options: ListOptions): Output<readonly Item[]> {
  const { heads, rowOf, idOf = (item: Item) => rowOf(item)[0] ?? '' } = listing;
  const found = listing.items.filter(matcherOf(listing, options.filter));
  return {
    document: found,
    text: options.quiet
      ? Array.from(new Set(found.map(idOf)), (id) => `${id}\n`).join('')
      : table(heads, found.map(rowOf)),
  };
}

/**
 * As in Docker, filters with the same key are alternatives, and filters with different keys must all match.
 */
function matcherOf<Item>(listing: Listing<Item>, texts: readonly string[]): (item: Item) => boolean {
  const filters = new Map([...columnFiltersOf(listing), ...Object.entries(listing.filters ?? {})]);
  const given = texts.map((text) => {
    const [key, value] = splitPair(text);
    const filter = text.includes('=') ? filters.get(key) : undefined;
    if (filter) return { key, matches: (item: Item) => filter(item, value) };
    const allowed = [...filters.keys()].join(', ');
    throw new Failure(
      exitCodes.usage,
      `invalid --filter ${quote(text)}: use KEY=VALUE, where KEY is one of ${allowed}`,
    );
  });
  return (item) => given.every(({ key }) => given.some((other) => other.key === key && other.matches(item)));
}

/** `name` matches a part of the first column. Any other key matches whole words of its column. */
function columnFiltersOf<Item>({ heads, rowOf }: Listing<Item>): [key: string, Filter<Item>][] {
  const words = (text: string) => ` ${text.replaceAll(',', '')} `;
  return [
    ...heads.map((head, index): [string, Filter<Item>] => [
      head.toLowerCase().replaceAll(' ', '-'),
      (item, value) => words(rowOf(item)[index] ?? '').includes(words(value)),
    ]),
    ['name', (item, value) => (rowOf(item)[0] ?? '').includes(value)],
  ];
}
