/** The undo of a move can run late, when the volume already belongs to another operation. */
import { expect, it } from 'vitest';
import type { Link } from '../../../../src/cluster/link/link.js';
import { moveKind, type Move } from '../../../../src/services/moves/move.js';
import type { Reservation, VolumeRecord } from '../../../../src/cluster/state/records.js';
import { BareHost, DB, volumeIs } from '../../../fakes/bare-host.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';
import type { MoveSender } from '../../../../src/services/moves/sender.js';
import type { Core } from '../../../../src/services/core.js';

const own: Reservation = { operation: 'move', kind: 'move', node: 'one', hold: 'exclusive' };
const replicas: VolumeRecord['replicas'] = [
  DB.replicas[0],
  { ...DB.replicas[0], node: 'two', state: 'creating' },
];

/** Undoes the move, while the cache still has its reservation and shared state has this one. */
async function undoWith(reservation: Reservation | undefined) {
  const host = await BareHost.start();
  await host.write(volumeIs({ replicas, reservation: own }));
  await host.writeUnseen(volumeIs({ replicas, reservation }));
  const effects: string[] = [];
  const link = stub<Link>({
    request(_ctx, node, route) {
      effects.push(`clean up on ${node}`);
      return Promise.resolve(route.output.parse(null));
    },
  });
  const containers = stub<Move['containers']>({
    resume() {
      effects.push('start containers');
      return Promise.resolve([]);
    },
  });
  const sender = stub<MoveSender>({ forget: () => undefined });
  const move = stub<Move>({
    id: own.operation,
    volumes: [DB],
    containers,
    parameters: {
      from: { node: 'one', pool: 'default' },
      to: { node: 'two', pool: 'default' },
      restart: true,
    },
    checkpoint: () => ({ nodes: [] }),
    hold: (_ctx, hold) => Promise.resolve(void effects.push(`hold ${hold}`)),
  });
  await moveKind(stub<Core>({ ...host.deps, duplicate: stub(host.duplicate), link }), sender).undo?.(
    ctx,
    move,
  );
  return { effects, hosts: (await host.volume())?.replicas.map(({ node }) => node) };
}

it('gives up the copy and the hold of its own move, and starts the containers', async () => {
  expect(await undoWith(own)).toEqual({
    effects: ['hold none', 'start containers', 'clean up on two'],
    hosts: ['one'],
  });
});

it.each([
  ['a later move has the volume', { ...own, operation: 'later' }],
  ['its reservation is gone', undefined],
])('changes nothing if %s', async (_why, reservation) => {
  expect(await undoWith(reservation)).toEqual({ effects: [], hosts: ['one', 'two'] });
});
