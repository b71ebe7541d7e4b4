import { expect, it } from 'vitest';
import { formatterFor } from '../../../../src/cli/output/format.js';
import { listOf } from '../../../../src/cli/output/listing.js';
import { lines, number, object, string } from '../../../../src/cli/json/shape.js';

const items = [
  { name: 'shop_db', state: 'unavailable', host: 'web1', seconds: 40 },
  { name: 'wiki_db', state: 'available', host: 'web10', seconds: 0 },
  { name: 'cache', state: 'available', host: 'web1', seconds: 0 },
];

const row = object({ name: string, seconds: number });

function show(format: string, ...filter: string[]): string {
  const heads = ['VOLUME', 'STATE', 'DATA ON'];
  const rowOf = (one: (typeof items)[number]) => [
    one.name,
    `${one.state} ${String(one.seconds)} s`,
    one.host,
  ];
  return formatterFor(lines(row), format)(listOf({ items, heads, rowOf }, { filter, quiet: false }));
}

it('gives JSON and templates the exact values of the rows that match', () => {
  expect(JSON.parse(show('json', 'name=shop'))).toEqual({ name: 'shop_db', seconds: 40 });
  expect(show('{{.Name}} {{.Seconds}}', 'name=shop')).toBe('shop_db 40\n');
});

it.each([
  [['name=db'], 'shop_db wiki_db '],
  [['state=available'], 'wiki_db cache '],
  [['data-on=web1'], 'shop_db cache '],
  [['data-on=web1', 'state=available'], 'cache '],
  [['name=shop', 'name=cache'], 'shop_db cache '],
])('filters by %j', (filter, names) => {
  expect(show('{{.Name}}', ...filter).replaceAll('\n', ' ')).toBe(names);
});

it.each(['size=1', 'state'])('rejects the filter %s, and names the keys', (filter) => {
  expect(() => show('table', filter)).toThrow('where KEY is one of volume, state, data-on, name');
});
