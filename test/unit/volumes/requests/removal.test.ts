/**
 * When a removal skips the trash, and when it may do without another host: the one with the data, or the one
 * that uses the volume.
 */
import { beforeEach, describe, expect, it } from 'vitest';
import { keys } from '../../../../src/cluster/state/keys.js';
import { records } from '../../../../src/cluster/state/records.js';
import {
  releaseFromUnavailableNode,
  removeIfHostLeftCluster,
  removeVolume,
} from '../../../../src/volumes/requests/removal.js';
import {
  attachmentIs,
  attachmentOf,
  BareHost,
  DB,
  ID,
  SHARED_POOL,
  volumeIs,
} from '../../../fakes/bare-host.js';
import { ctx } from '../../../fakes/volume-host.js';
import { readyVolumeWith } from '../../../fakes/volume.js';

const FAILOVER_AFTER_MS = 30_000;

let host: BareHost;

beforeEach(async () => {
  host = await BareHost.start({ failoverAfterMs: FAILOVER_AFTER_MS, trashKeepMs: 60_000 });
});

it('removes nothing while another host has the ID of this one', async () => {
  host.duplicate.host = 'clone';
  await expect(removeVolume(ctx, host.deps, 'db', { skipsTrash: true })).rejects.toMatchObject({
    code: 'conflict',
  });
  expect(await host.volume()).toMatchObject({ status: 'ready' });
});

it.each([
  ['a named volume', 'db', false, true],
  ['a volume that the user deletes for good', 'db', true, false],
  ['an anonymous volume', 'a'.repeat(64), false, false],
  ['a name that only begins like an anonymous one', `${'a'.repeat(64)}-db`, false, true],
  ['a name that only ends like an anonymous one', `db-${'a'.repeat(64)}`, false, true],
  ['a long name that is not hexadecimal', 'z'.repeat(64), false, true],
])('decides about the trash for %s', async (_what, name, skipsTrash, goesToTrash) => {
  await host.write(
    { [keys.volume('db')]: null },
    { [keys.volume(name)]: records.volume.encode({ ...DB, name }) },
  );
  await host.write({ [keys.node('two')]: null, [keys.node('three')]: null });
  await removeVolume(ctx, host.deps, name, { skipsTrash });
  expect(host.records.volume(name)).toMatchObject({ status: 'removing', goesToTrash });
});

describe('the records of a volume whose host has no record', () => {
  const { replicas } = readyVolumeWith({ node: 'lost' });
  const remove = () => removeIfHostLeftCluster(ctx, host.deps, host.records.volume('db')!);

  beforeEach(() => host.write(volumeIs({ replicas })));

  it('stay if that is this host', async () => {
    await host.write(volumeIs({}), { [keys.node('one')]: null });
    expect(await remove()).toBe(false);
  });

  it('stay while a container on this host has the volume', async () => {
    await host.deps.counts.add(ID, 'container');
    expect(await remove()).toBe(false);
  });

  it('stay until the host that uses the volume has been unavailable for FAILOVER_AFTER', async () => {
    await host.write(attachmentIs(attachmentOf('two')));
    host.unavailableMs.set('two', FAILOVER_AFTER_MS - 1);
    expect(await remove()).toBe(false);
    host.unavailableMs.set('two', FAILOVER_AFTER_MS);
    expect(await remove()).toBe(true);
  });
});

describe('the release of a shared volume from an unavailable host', () => {
  const replicas: typeof DB.replicas = [
    { ...DB.replicas[0], node: null, controller: 'two', pool: SHARED_POOL },
  ];
  let fences: number;
  let fenceResult: () => Promise<void>;

  function release(): Promise<boolean> {
    const fence = () => {
      fences += 1;
      return fenceResult();
    };
    return releaseFromUnavailableNode(ctx, { ...host.deps, access: { ...host.deps.access, fence } }, DB);
  }

  beforeEach(async () => {
    fences = 0;
    fenceResult = () => Promise.resolve();
    host.deps.work.tryConverge = () => Promise.resolve();
    await host.write(volumeIs({ replicas }), attachmentIs(attachmentOf('two')));
  });

  it('waits for FAILOVER_AFTER', async () => {
    host.unavailableMs.set('two', FAILOVER_AFTER_MS - 1);
    expect(await release()).toBe(false);
  });

  it('fails until that host is fenced', async () => {
    host.unavailableMs.set('two', FAILOVER_AFTER_MS);
    fenceResult = () => Promise.reject(new Error('no answer'));
    await expect(release()).rejects.toThrow('no answer');
    fenceResult = () => Promise.resolve();
    expect(await release()).toBe(true);
    expect(fences).toBe(2);
    expect(await release()).toBe(false);
  });
});
