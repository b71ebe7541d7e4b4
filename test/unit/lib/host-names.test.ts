import { expect, it } from 'vitest';
import { type NamedHost, namesOfHosts } from '../../../src/lib/host-names.js';

const host = (id: string, hostname: string): NamedHost => ({ id, hostname });

it.each([
  ['different names', [host('56HW:H5QG', 'a'), host('QX7T:AAAA', 'b')], ['a', 'b']],
  ['one name', [host('56HW:H5QG', 'web'), host('QX7T:AAAA', 'web')], ['web-56HW', 'web-QX7T']],
  ['one name in two cases', [host('56HW:H5QG', 'web'), host('QX7T:AAAA', 'Web')], ['web-56HW', 'Web-QX7T']],
  ['similar IDs', [host('rack-1', 'web'), host('rack-10', 'web')], ['web-rack-1', 'web-rack-10']],
  ['a name that is the ID of another host', [host('b', 'a'), host('QX7T:AAAA', 'b')], ['a', 'b-QX7T']],
  ['no name', [host('56HW:H5QG', '')], ['56HW:H5QG']],
])('names hosts with %s', (_what, hosts, names) => {
  const nameOf = namesOfHosts(hosts);
  expect(hosts.map(({ id }) => nameOf(id))).toEqual(names);
});

it('names a removed host, and lets a reinstalled one keep its name', () => {
  const removed = [host('56HW:H5QG', 'a'), host('ZZZZ:H5QG', 'b'), host('BACK', 'before')];
  const nameOf = namesOfHosts([host('QX7T:AAAA', 'a'), host('BACK', 'c')], removed);
  expect(['QX7T:AAAA', '56HW:H5QG', 'ZZZZ:H5QG', 'BACK', 'other'].map(nameOf)).toEqual([
    'a',
    'a-56HW',
    'b',
    'c',
    'other',
  ]);
});
