/** When the pause of a snapshot ends by itself. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { Device } from '../../../../src/dataplane/access/access.js';
import type { MountObservation } from '../../../../src/dataplane/file-systems/file-systems.js';
import type { Freeze } from '../../../../src/dataplane/file-systems/freezer.js';
import type { ContainerState } from '../../../../src/docker/container-state.js';
import type { VolumeRecord } from '../../../../src/cluster/state/records.js';
import { StoppingContainers } from '../../../../src/volumes/using/stopping-containers.js';
import { LEASE_MS, WritePauses } from '../../../../src/volumes/using/write-pauses.js';
import { ctx } from '../../../fakes/volume-host.js';
import { unlessAborted } from '../../../../src/lib/sleep.js';
import { stub } from '../../../support/stub.js';

const key = { volume: 'db', id: 'first' };
const volume = stub<VolumeRecord>({ id: 'v1', name: 'db', fs: 'ext4' });
const done = () => Promise.resolve();

let freeze: Freeze;
let mount: MountObservation | null;
let state: { isFrozen: boolean; isBalloonSuspended: boolean };
let stopping: StoppingContainers;
let pauses: WritePauses;

beforeEach(() => {
  vi.useFakeTimers();
  state = { isFrozen: false, isBalloonSuspended: false };
  mount = { device: '/dev/loop7', readOnly: false, prepared: true };
  const setFrozen = (isFrozen: boolean) => () => done().then(() => void (state.isFrozen = isFrozen));
  freeze = {
    sync: done,
    freeze: setFrozen(true),
    renew: () => undefined,
    thaw: done,
    close: setFrozen(false),
  };
  stopping = new StoppingContainers(
    stub({
      containerState: (_ctx, id) =>
        Promise.resolve(stub<ContainerState>({ state: 'running', volumes: [id] })),
    }),
  );
  pauses = new WritePauses({
    freezer: stub({ open: () => Promise.resolve(freeze) }),
    fileSystems: stub({
      observe: () => Promise.resolve(mount),
      isBusy: () => false,
      suspendBalloon() {
        state.isBalloonSuspended = true;
        return Promise.resolve(() => (state.isBalloonSuspended = false));
      },
    }),
    access: stub({
      observe: () => Promise.resolve(stub<Device>({ kind: 'direct', state: 'ready', path: '/dev/loop7' })),
    }),
    targets: stub({ startKeeper: done }),
    isDeviceInUse: () => Promise.resolve(true),
    paths: stub({ mountpoint: (id) => `/mnt/${id}` }),
    stopping,
  });
});

afterEach(() => vi.useRealTimers());

async function beginAndFreeze(): Promise<void> {
  await pauses.begin(ctx, volume, key.id);
  await pauses.freeze(ctx, key);
}

/** The ID of each container is the name of its volume. */
function hear(action: string, actorId: string, signal = ''): void {
  const event = { type: 'container', action, actorId, attributes: { signal }, scope: 'local', timeNano: '1' };
  stopping.onEvent({ kind: 'event', event });
}

it('lasts while it is renewed, and ends when it is not', async () => {
  await beginAndFreeze();
  for (let round = 0; round < 3; round += 1) {
    await vi.advanceTimersByTimeAsync(LEASE_MS - 1);
    await pauses.renew(ctx, key);
  }
  expect(state).toEqual({ isFrozen: true, isBalloonSuspended: true });
  await vi.advanceTimersByTimeAsync(LEASE_MS);
  expect(state).toEqual({ isFrozen: false, isBalloonSuspended: false });
  await expect(pauses.end(ctx, key)).rejects.toThrow('the host that takes it did not answer');
});

it('waits for a slow sync, but not for a freeze that hangs', async () => {
  const synced = Promise.withResolvers<undefined>();
  freeze.sync = () => synced.promise;
  freeze.freeze = ({ signal }) => unlessAborted(new Promise(() => undefined), signal);
  await pauses.begin(ctx, volume, key.id);
  const syncing = pauses.sync(ctx, key);
  await vi.advanceTimersByTimeAsync(3 * LEASE_MS);
  synced.resolve(undefined);
  await syncing;
  const freezing = expect(pauses.freeze(ctx, key)).rejects.toThrow('its disk did not answer');
  await vi.advanceTimersByTimeAsync(LEASE_MS / 2);
  await pauses.renew(ctx, key);
  await vi.advanceTimersByTimeAsync(LEASE_MS / 2);
  await freezing;
});

it('ends when a container with the volume is told to stop, and only then', async () => {
  await beginAndFreeze();
  hear('kill', 'other', '15');
  hear('kill', 'db', '1');
  await pauses.renew(ctx, key);
  hear('kill', 'db', '15');
  await expect(pauses.renew(ctx, key)).rejects.toThrow('a container was stopping');
  expect(state.isFrozen).toBe(false);
  hear('die', 'db');
  expect(await stopping.anyUses(ctx, 'db')).toBe(false);
});

it('is not ended by the late call of an earlier attempt', async () => {
  await pauses.begin(ctx, volume, 'earlier');
  await beginAndFreeze();
  await pauses.cancel({ ...key, id: 'earlier' });
  await expect(pauses.end(ctx, { ...key, id: 'earlier' })).rejects.toThrow('was interrupted');
  expect(state.isFrozen).toBe(true);
});

it('does not begin while containers can write to a file system that the plugin cannot freeze', async () => {
  mount = { device: '/dev/loop6', readOnly: false, prepared: true };
  await expect(pauses.begin(ctx, volume, key.id)).rejects.toMatchObject({ code: 'conflict' });
  mount = null;
  await expect(pauses.begin(ctx, volume, key.id)).rejects.toMatchObject({ code: 'unavailable' });
});
