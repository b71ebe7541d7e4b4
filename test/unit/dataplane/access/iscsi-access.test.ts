import { describe, expect, it } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import type { DeviceSpec } from '../../../../src/dataplane/access/access.js';
import { createIscsiAccess } from '../../../../src/dataplane/access/iscsi-access.js';
import type { RoleStatus } from '../../../../src/dataplane/roles/role-client.js';
import type { RoleContainers } from '../../../../src/dataplane/roles/role-container.js';
import { specHashOf } from '../../../../src/dataplane/roles/role-directory.js';
import { AppError } from '../../../../src/errors.js';
import { createLog } from '../../../../src/log.js';
import { defaultOptions } from '../../../fakes/volume.js';

const never: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
/** Gives up at once. */
const aborted: Ctx = { ...never, signal: AbortSignal.abort() };

const spec = (epoch: number, port = 13_260): DeviceSpec => ({
  ...defaultOptions,
  kind: 'iscsi',
  volume: 'db',
  volumeId: 'v1',
  target: { iqn: 'iqn.2016-09.com.openebs:v1', portal: `127.0.0.1:${String(port)}` },
  account: { initiatorIqn: 'iqn.node', chapUser: `v1-${String(epoch)}`, chapSecret: 'secret', epoch },
});

/** A host with at most one initiator container, whose device may be mounted. */
function fakeHost() {
  let running: { specHash: string; settings: Map<string, string>; status: RoleStatus } | null = null;
  const host = {
    held: false,
    busy: false,
    heldFor: 0,
    failing: null as AppError | null,
    answers: true,
    startFailure: null as AppError | null,
    /** Hash of the initiator's spec on disk, if the initiator has not applied that spec. */
    written: null as string | null,
    calls: [] as string[],
  };
  const roles: RoleContainers = {
    sleep: () => Promise.reject(new AppError('internal', 'an initiator never sleeps')),
    isAsleep: () => Promise.resolve(false),
    observe: () =>
      Promise.resolve({
        present: running !== null,
        specHash: host.written ?? running?.specHash ?? null,
        settings: running?.settings ?? new Map(),
        status: host.answers ? (running?.status ?? null) : null,
      }),
    readRoleFile: () => Promise.resolve(null),
    updateSpec: () => Promise.reject(new Error('not asked for')),
    ensure: (_ctx, wanted) => {
      host.calls.push('ensure');
      if (host.startFailure) return Promise.reject(host.startFailure);
      const specHash = specHashOf(wanted.spec);
      const status = {
        role: 'initiator',
        image: 'i',
        state: 'ready',
        error: '',
        specHash,
        device: '/dev/loop9001',
      } as const;
      running = { specHash, settings: new Map(wanted.spec.lines), status };
      return Promise.resolve(status);
    },
    recreate: () =>
      Promise.reject(new AppError('internal', 'an initiator is not renewed, it goes with its device')),
    remove: () => {
      host.calls.push('remove');
      running = null;
      return Promise.resolve();
    },
    forceRemove: () => {
      host.calls.push('discard');
      running = null;
      return Promise.resolve();
    },
    list: () => Promise.resolve(['openebs-initiator-v1', 'openebs-target-v2', 'openebs-etcd']),
    noteForgotten: () => undefined,
    hasContainer: (_ctx, name) => Promise.resolve(name === 'openebs-initiator-v1'),
  };
  const isInUse = (): Promise<boolean> => {
    if (host.failing) return Promise.reject(host.failing);
    if (host.held) return Promise.resolve(true);
    return Promise.resolve(host.heldFor-- > 0);
  };
  const options = {
    cluster: 'cluster',
    drainSeconds: 1,
    isInUse,
    isBusy: () => host.busy,
    roles,
    mounter: { growInitiator: () => Promise.resolve() },
  };
  return Object.assign(host, {
    access: createIscsiAccess(options),
    /** The plugin with another setting, which would write another spec. */
    later: createIscsiAccess({ ...options, drainSeconds: 30 }),
  });
}

describe('the initiator', () => {
  it("names the kernel module of a device that the engine misses, and leaves a role's own error as it is", async () => {
    const host = fakeHost();
    const cause = Object.assign(new Error('adding custom device "/dev/fuse": no such file'), {
      statusCode: 500,
    });
    host.startFailure = new AppError('internal', 'cannot start the container', { cause });
    await expect(host.access.attach(never, spec(1))).rejects.toThrow('modprobe fuse');
    host.startFailure = new AppError('unavailable', 'it is not ready: /dev/fuse is busy');
    await expect(host.access.attach(never, spec(1))).rejects.toBe(host.startFailure);
  });

  it('stays between two programs that work on its file system', async () => {
    const host = fakeHost();
    await host.access.attach(never, spec(1));
    host.busy = true;
    await expect(host.access.detach(never, 'v1')).rejects.toMatchObject({ code: 'in_use' });
    host.busy = false;
    await host.access.detach(never, 'v1');
    expect(host.calls).toEqual(['ensure', 'remove']);
  });

  it('returns the same device for a repeated attach', async () => {
    const host = fakeHost();
    expect(await host.access.attach(never, spec(1))).toBe('/dev/loop9001');
    expect(await host.access.attach(never, spec(1))).toBe('/dev/loop9001');
    expect(host.calls).not.toContain('remove');
    const device = await host.access.observe(never, 'v1');
    expect(device.isFor(spec(1))).toBe(true);
    expect(device.isFor(spec(2))).toBe(false);
  });

  it.each([
    ['account', spec(2)],
    ['portal', spec(1, 13_261)],
  ])('is replaced, not reloaded, for another %s', async (_what, other) => {
    const host = fakeHost();
    await host.access.attach(never, spec(1));
    await host.access.attach(never, other);
    expect(host.calls).toEqual(['ensure', 'remove', 'ensure']);
  });

  it('is kept after a change of version or settings, while its device is attached', async () => {
    const host = fakeHost();
    await host.access.attach(never, spec(1));
    host.held = true;
    const device = await host.later.observe(never, 'v1');
    expect(device.isFor(spec(1))).toBe(true);
    expect(device.isFor(spec(2))).toBe(false);
    expect(await host.later.attach(aborted, spec(1))).toBe('/dev/loop9001');
    expect(host.calls).toEqual(['ensure', 'ensure']);
  });

  it('does not match a spec that it has not applied', async () => {
    const host = fakeHost();
    await host.access.attach(never, spec(1));
    host.written = 'not applied';
    expect((await host.access.observe(never, 'v1')).isFor(spec(1))).toBe(false);
  });

  it('is not replaced while a container has its device mounted', async () => {
    const host = fakeHost();
    await host.access.attach(never, spec(1));
    host.held = true;
    await expect(host.access.attach(aborted, spec(2))).rejects.toMatchObject({ code: 'in_use' });
    expect(host.calls).toEqual(['ensure']);
  });

  it('is not removed while a container has its device mounted', async () => {
    const host = fakeHost();
    await host.access.attach(never, spec(1));
    host.held = true;
    await expect(host.access.detach(aborted, 'v1')).rejects.toMatchObject({ code: 'in_use' });
    expect(host.calls).toEqual(['ensure']);
  });

  it('is removed by force even if a container has its device mounted', async () => {
    const host = fakeHost();
    await host.access.attach(never, spec(1));
    host.held = true;
    await host.access.detach(aborted, 'v1', { force: true });
    expect(host.calls).toEqual(['ensure', 'discard']);
  });

  it('is listed with the ID of its volume', async () => {
    expect(await fakeHost().access.list()).toEqual(['v1']);
  });

  it('is not removed if it is unknown whether its device is mounted', async () => {
    const host = fakeHost();
    await host.access.attach(never, spec(1));
    host.failing = new AppError('unavailable', 'cannot check');
    await expect(host.access.detach(never, 'v1')).rejects.toThrow('cannot check');
    expect(host.calls).toEqual(['ensure']);
  });

  it('is removed only after a stopping container has released its device', async () => {
    const host = fakeHost();
    await host.access.attach(never, spec(1));
    host.heldFor = 4;
    await host.access.detach(never, 'v1');
    expect(host.calls).toEqual(['ensure', 'remove']);
  });

  it('is removed without waiting if it does not answer any more', async () => {
    const host = fakeHost();
    await host.access.attach(never, spec(1));
    host.held = true;
    host.answers = false;
    await host.access.detach(never, 'v1');
    expect(host.calls).toEqual(['ensure', 'remove']);
  });
});
