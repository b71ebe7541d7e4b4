import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { createPools } from '../../../../src/dataplane/pools/pools.js';
import type { Ctx } from '../../../../src/context.js';
import { createHostPaths } from '../../../../src/dataplane/host-paths.js';
import type { RoleStatus } from '../../../../src/dataplane/roles/role-client.js';
import { createFilePools } from '../../../../src/dataplane/pools/file/file-pool.js';
import type { TargetObservation } from '../../../../src/dataplane/vsm/targets.js';
import { VOLUME_ID } from '../../../../src/dataplane/volume-id.js';
import { createLog } from '../../../../src/log.js';
import type { TargetRecord } from '../../../../src/cluster/state/records.js';
import { findOrphanedItems } from '../../../../src/volumes/upkeep/orphaned-items.js';
import { newVolumeId } from '../../../../src/volumes/records/volume.js';
import { poolMounter } from '../../../fakes/mounter.js';
import { asSharedPool } from '../../../fakes/pool.js';
import { stub } from '../../../support/stub.js';

let root: string;

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'orphaned-items-'));
});

afterEach(() => {
  rmSync(root, { recursive: true });
});

interface Use {
  /** IDs of the volumes that containers on this host, or on others, use. */
  readonly here?: readonly string[];
  readonly elsewhere?: readonly string[];
}

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };

/** The directory `ceph` stands in for a shared pool. */
function startPools() {
  const files = createFilePools({ paths: createHostPaths(root, '/mnt'), mounter: poolMounter });
  const of = (name: string) => asSharedPool(files.of(name));
  return createPools(files, [{ has: (name) => name === 'ceph', names: () => Promise.resolve([]), of }]);
}

const look = (containers: string[], isAlive = false, { here = [], elsewhere = [] }: Use = {}) =>
  findOrphanedItems(ctx, {
    access: stub({ list: () => Promise.resolve([...here]) }),
    pools: startPools(),
    adoption: { explain: () => null },
    targets: stub({
      observe: (_ctx, { volumeId: id }) =>
        Promise.resolve(
          stub<TargetObservation>({
            status: stub<RoleStatus>({ initiators: elsewhere.includes(id) ? ['iqn.other'] : [] }),
          }),
        ),
    }),
    engine: stub({
      ownContainers: () =>
        Promise.resolve(new Map([['openebs-target-vlost00000', { volume: 'lost', runs: true }]])),
      volumeUsers: (_ctx, volume) => Promise.resolve(volume === 'lost' && here.length > 0 ? ['web'] : []),
    }),
    paths: createHostPaths(root, join(root, 'mnt')),
    hostPathOf: (directory) => directory.replace(root, '/docker'),
    roles: stub({ list: () => Promise.resolve(containers) }),
    node: 'NOW',

    records: stub({
      hasRecordOf: (id) => id.startsWith('vknown'),
      isOfCluster: () => true,
      trash: stub({ get: () => null }),
      nodeName: (id) => id,
      volume: () => null,
      volumesById: () => new Map(),
      readableVolume: () => null,
      readableTarget: (id) =>
        id === 'vknown1111' ? ({ volume: 'db', node: 'FORMER' } as TargetRecord) : null,
    }),
    liveness: stub({ unavailableMs: () => (isAlive ? 0 : 1) }),
  });

it('reports data and containers without a record, with a remedy', async () => {
  for (const name of ['default/vknown0000', 'default/vlost00000', 'default/lost+found', 'fast/vlost01111']) {
    mkdirSync(join(root, 'var/lib/openebs/pools', name), { recursive: true });
  }
  const found = await look(['openebs-etcd', 'openebs-target-vknown0000', 'openebs-initiator-vlost00000']);
  expect(found.map(({ what }) => what)).toEqual([
    '/var/lib/openebs/pools/default/vlost00000',
    '/var/lib/openebs/pools/fast/vlost01111',
    'openebs-initiator-vlost00000',
  ]);
  const hints = new Map(found.map(({ what, hint }) => [what, hint]));
  // Its device may be in use: "docker rm -f" would break running containers.
  expect(hints.get('openebs-initiator-vlost00000')).toMatch(/containers on this host still use.*docker exec/);
  expect(hints.get('openebs-initiator-vlost00000')).not.toContain('docker rm');
});

it('never advises to delete data that containers still use', async () => {
  mkdirSync(join(root, 'var/lib/openebs/pools/default/vlost00000'), { recursive: true });
  const hintFor = async (use: Use) => {
    const found = await look(['openebs-target-vlost00000'], false, use);
    expect(found).toHaveLength(1);
    return found[0]?.hint;
  };
  expect(await hintFor({})).toMatch(
    /copy the files you need.*docker rm -f openebs-target-vlost00000.*delete the directory/,
  );
  expect(await hintFor({ here: ['vlost00000'] })).toMatch(
    /^containers \(web\) still write to volume lost.*docker exec/,
  );
  const remote = await hintFor({ elsewhere: ['vlost00000'] });
  expect(remote).toMatch(/^containers \(on another host\) still write.*docker exec/);
  expect(remote).not.toMatch(/delete|docker rm/);
});

it("reports data of another node, because the host may have lost that node's ID", async () => {
  mkdirSync(join(root, 'var/lib/openebs/pools/default/vknown1111'), { recursive: true });
  expect(await look([])).toEqual([
    {
      what: '/var/lib/openebs/pools/default/vknown1111',
      why: 'is the data of volume db, which host FORMER stores according to the records',
      hint: expect.stringMatching(
        /is a copy.*delete.*openebs host rm --force FORMER": this host then adopts/,
      ) as string,
      remedies: [{ command: ['docker', 'openebs', 'host', 'rm', '--force', 'FORMER'] }],
    },
  ]);
  // Two hosts with the same node ID would overwrite each other's volumes.
  expect((await look([], true))[0]?.hint).toMatch(/is a copy.*delete.*look again in 5 minutes$/);
});

it('finds nothing on a host that has no pool yet', async () => {
  expect(await look([])).toEqual([]);
});

it('recognizes every new volume id', () => {
  for (let count = 0; count < 100; count += 1) expect(newVolumeId()).toMatch(VOLUME_ID);
});

it('reports files in place of a volume that is not mounted', async () => {
  for (const directory of ['vknown2222/data/written', 'vknown3333/data'])
    mkdirSync(join(root, 'mnt', directory), { recursive: true });
  expect(await look([])).toMatchObject([{ what: '/docker/mnt/vknown2222/data' }]);
});
