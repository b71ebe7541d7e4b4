/** Two hosts have each run `cluster recover`, and reach each other again. */
import { expect, it } from 'vitest';
import { EtcdConnection } from '../../../../src/cluster/members/etcd-connection.js';
import type { Membership, SavedMembership } from '../../../../src/cluster/members/membership.js';
import { decodeStateBackup, encodeStateBackup } from '../../../../src/cluster/state-backup/format.js';
import { loadStateBackup } from '../../../../src/cluster/state-backup/replace-etcd.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { records } from '../../../../src/cluster/state/records.js';
import type { State } from '../../../../src/cluster/state/state.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

async function recover(old: State): Promise<State> {
  const encoded = await encodeStateBackup(await old.range(ctx, keys.root), new Date());
  const state = createMemoryState();
  await loadStateBackup(ctx, await decodeStateBackup('copy', encoded), state, 0);
  return state;
}

it('each keeps its own etcd, until the other one recovers again', async () => {
  const old = createMemoryState();
  const value = records.cluster.encode({ schema: 1, id: 'c1', createdAt: '' });
  await old.transact(ctx, { if: [], then: [{ put: keys.cluster, value }] });
  const etcds: Record<string, State> = { own: await recover(old), other: await recover(old) };
  const current: Membership = { schema: 1, advertise: '10.0.0.1', endpoints: ['own'], incarnation: 1 };
  const membership = stub<SavedMembership>({
    current,
    save: (to) => Promise.resolve(void (membership.current = to)),
  });
  let used: readonly string[] = [];
  const connection = new EtcdConnection({
    etcd: { moveTo: (endpoints) => void (used = endpoints) },
    state: etcds['own']!,
    membership,
    connectTo: (url) => stub({ get: (...call) => etcds[url]!.get(...call), close: () => Promise.resolve() }),
    knownUrls: () => ['other', 'own'],
  });
  await connection.follow(['own'], await connection.readIncarnation(ctx));

  await connection.requireIncarnation(ctx, 1);
  expect(used).toEqual(['own']);
  await expect(connection.requireIncarnation(ctx, 2)).rejects.toMatchObject({ code: 'unavailable' });
  etcds['other'] = await recover(etcds['other']!);
  await connection.requireIncarnation(ctx, 2);
  expect(used).toEqual(['other']);
});
