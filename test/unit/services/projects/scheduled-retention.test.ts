/** Which scheduled snapshots of a project with two volumes go. Each is named by its day. */
import { beforeEach, describe, expect, it } from 'vitest';
import { AppError } from '../../../../src/errors.js';
import { parseSchedule } from '../../../../src/lib/time-schedule.js';
import type { Manifest } from '../../../../src/services/projects/model/manifest.js';
import { explainRetention, removeExpired } from '../../../../src/services/projects/snapshots/retention.js';
import { UsabilityCheck } from '../../../../src/services/projects/snapshots/usability.js';
import { BareProject, namesOf } from '../../../fakes/services/projects/bare-project.js';
import { ctx } from '../../../fakes/volume-host.js';

const BOTH = { db: 10, mail: 10 };

let shop: BareProject;

beforeEach(() => {
  shop = new BareProject();
});

async function staying(schedule: string): Promise<string> {
  await removeExpired(ctx, shop.deps, 'shop', parseSchedule(schedule)!);
  return namesOf(shop.manifests);
}

it('removes those beyond the number from each volume', async () => {
  shop.take(BOTH, BOTH, BOTH, BOTH);
  expect(await staying('daily:2')).toBe('3 4');
  expect([...shop.parts.values()].map(namesOf)).toEqual(['3 4', '3 4']);
});

it.each<Partial<Manifest>>([
  { kind: 'manual' },
  { kind: 'update' },
  { kind: 'rollback' },
  { state: 'draft' },
])('neither removes nor counts one with %j', async (fields) => {
  shop.take(BOTH, BOTH, BOTH, BOTH, BOTH);
  for (const name of ['1', '5']) shop.change(name, fields);
  expect(await staying('daily:2')).toBe('1 3 4 5');
});

it('leaves the snapshot of another project that has the same name', async () => {
  shop.take(BOTH, BOTH);
  shop.changePart('mail', '1', { project: 'blog' });
  expect(await staying('daily:1')).toBe('2');
  expect(namesOf(shop.parts.get('mail'))).toBe('1 2');
});

describe.each([
  ['db', 'mail'],
  ['mail', 'db'],
])('for volume %s', (volume, other) => {
  it('keeps the newest snapshot that has its part', async () => {
    shop.take(BOTH, BOTH, BOTH, BOTH);
    for (const name of ['3', '4']) shop.removePart(volume, name);
    expect(await staying('daily:1')).toBe('2 4');
  });

  it('keeps those around the day on which it was emptied', async () => {
    const emptied = { [volume]: 0, [other]: 10 };
    shop.take(BOTH, BOTH, emptied, emptied, emptied);
    expect(await staying('daily:1')).toBe('2 3 5');
  });

  it('keeps the last one before it has left the project', async () => {
    shop.take(BOTH, BOTH, { [other]: 10 }, { [other]: 10 });
    expect(await staying('daily:1')).toBe('2 4');
  });

  it('keeps none once it is gone for good', async () => {
    shop.take(BOTH, BOTH, { [other]: 10 });
    shop.parts.delete(volume);
    expect(await staying('daily:1')).toBe('3');
  });

  it('keeps all that it may have while the records are incomplete', async () => {
    shop.take(BOTH, BOTH, { [other]: 10 }, { [other]: 10 });
    shop.parts.delete(volume);
    Object.assign(shop.deps.records, { complete: false });
    expect(await staying('daily:1')).toBe('1 2 4');
  });

  it('removes nothing while its host is down', async () => {
    shop.take({ [other]: 10 }, BOTH, BOTH);
    const down = new AppError('unavailable', 'the host is down');
    shop.deps.snapshots.list = (_ctx, name) =>
      name === volume ? Promise.reject(down) : Promise.resolve(shop.parts.get(name)!);
    await expect(staying('daily:1')).rejects.toBe(down);
    const whyKept = await explainRetention(shop.deps, new UsabilityCheck(ctx, shop.deps), 'shop');
    expect(whyKept(shop.manifests[0]!)).toEqual(['it cannot be checked now']);
    expect(namesOf(shop.manifests)).toBe('1 2 3');
  });
});
