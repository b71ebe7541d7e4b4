import { expect, it } from 'vitest';
import { formatterFor } from '../../../../src/cli/output/format.js';
import { listOf } from '../../../../src/cli/output/listing.js';

const items = [
  { name: 'shop_db', state: 'unavailable', host: 'web1', seconds: 40 },
  { name: 'wiki_db', state: 'available', host: 'web10', seconds: 0 },
  { name: 'cache', state: 'available', host: 'web1', seconds: 0 },
];

function show(format: string, ...filter: string[]): string {
  const heads = ['VOLUME', 'STATE', 'DATA ON'];
  const rowOf = (one: (typeof items)[number]) => [
    one.name,
    `${one.state} ${String(one.seconds)} s`,
    one.host,
  ];
  return formatterFor(format)(listOf({ items, heads, rowOf }, { filter, quiet: false }));
}

it('has a field for each column, and keeps exact values', () => {
  expect(JSON.parse(show('json', 'name=shop'))).toEqual({ ...items[0], volume: 'shop_db', dataOn: 'web1' });
  expect(show('{{.Volume}} {{.State}} {{.DataOn}}', 'name=shop')).toBe('shop_db unavailable web1\n');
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
