/** Where a copy gets the data of a backup. */
import { expect, it } from 'vitest';
import type { Pool } from '../../../../src/dataplane/pools/pool.js';
import { poolForRestoring } from '../../../../src/services/copies/restored.js';
import { stub } from '../../../support/stub.js';

function choose(ofHost: string, named?: string): Promise<string> {
  const of = (name: string) =>
    stub<Pool>({
      name,
      hasHost: name !== 'ceph',
      requireDisk: () => (name === 'typo' ? Promise.reject(new Error('it is missing')) : Promise.resolve()),
      disk: () => Promise.resolve(stub(name === 'instant' ? { growthBytes: 1 } : {})),
    });
  return poolForRestoring({ defaults: stub({ pool: ofHost }), pools: stub({ of }) }, named);
}

it.each([
  ['big', undefined, 'big'],
  ['default', 'big', 'big'],
  ['ceph', undefined, 'default'],
  ['instant', undefined, 'default'],
])('with the default pool %s and the option %s, restores into pool %s', async (ofHost, named, chosen) => {
  expect(await choose(ofHost, named)).toBe(chosen);
});

it.each([
  ['ceph', 'other hosts can read it'],
  ['instant', 'it is a growing image'],
  ['typo', 'it is missing'],
])('refuses pool %s', async (named, why) => {
  await expect(choose('default', named)).rejects.toThrow(why);
});
