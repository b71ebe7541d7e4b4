/** What a host learns about the pool of a volume that another host stores. */
import { expect, it } from 'vitest';
import type { Pools } from '../../../../src/dataplane/pools/pools.js';
import { AppError } from '../../../../src/errors.js';
import type { LinkCalls } from '../../../../src/cluster/link/link.js';
import type { NodeRecord } from '../../../../src/cluster/state/records.js';
import type { VolumeRecords } from '../../../../src/volumes/records/volume-records.js';
import { queryHostPools, queryPoolSpace } from '../../../../src/volumes/space/pool-query.js';
import { ctx } from '../../../fakes/volume-host.js';
import { readyVolume } from '../../../fakes/volume.js';
import { stub } from '../../../support/stub.js';

const RECORDED = { sizeBytes: 1000, freeBytes: 0 };

function query(request: LinkCalls['request'], pools: NodeRecord['pools'] = { default: RECORDED }) {
  const storing = stub<NodeRecord>({ id: 'node-a', pools });
  const records = stub<VolumeRecords>({ nodeRecords: () => [storing], nodeName: () => 'web1' });
  // This host has no such pool.
  const ownPools = stub<Pools>({});
  return queryPoolSpace(
    ctx,
    { node: 'node-b', records, pools: ownPools, link: stub({ request }) },
    readyVolume,
  );
}

it('prefers the answer of the host to its record', async () => {
  const now = { sizeBytes: 1000, freeBytes: 900, freeFiles: 5 };
  expect(await query((_ctx, _node, { output }) => Promise.resolve(output.parse(now)))).toEqual(now);
});

it('uses the record of a host that does not answer', async () => {
  expect(await query(() => Promise.reject(new AppError('unavailable', 'no answer')))).toEqual(RECORDED);
});

it('fails for a pool that its host cannot read', async () => {
  const failing = () => Promise.reject(new AppError('unavailable', 'the disk does not answer'));
  await expect(query(failing, {})).rejects.toThrow('host web1 does not report its pool default');
});

it('uses the recorded pools of a host whose answer never comes', async () => {
  const record = stub<NodeRecord>({ id: 'node-a', pools: { default: RECORDED } });
  const link = { request: () => new Promise<never>(() => undefined) };
  expect(await queryHostPools(ctx, { link: stub(link) }, record)).toEqual(record.pools);
});
