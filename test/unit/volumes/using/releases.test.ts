/** Nobody waits for a volume longer than necessary: after slow unmounts, lost unmounts and killed targets. */
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import type { StreamItem } from '../../../../src/docker/docker-event.js';
import { sleep } from '../../../../src/lib/sleep.js';
import { loadMountCounts } from '../../../../src/volumes/using/mount-counts.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';
import { ownAttributes } from '../../../fakes/own-container.js';
import { stub } from '../../../support/stub.js';

let host: VolumeHost;
let plugin: VolumeProcess;
let engineRun: string;
let life: AbortController;

async function start(): Promise<void> {
  const counts = await loadMountCounts(
    join(host.directory, 'run/mounts.json'),
    'boot',
    ctx.log,
    () => engineRun,
  );
  // The device is busy, as during a copy of an image's files.
  const use = { of: () => null, howLong: () => Promise.resolve(0), measureOne: () => Promise.resolve(null) };
  host.changed = { ...host.changed, counts, use: stub(use) };
  plugin = await host.start();
  await plugin.service.create(ctx, 'db', {});
}

const status = async () => (await plugin.service.get(ctx, 'db')).status;

function eventOf(
  type: string,
  action: string,
  attributes: Readonly<Record<string, string>> = {},
): StreamItem {
  return { kind: 'event', event: { type, action, actorId: 'db', attributes, scope: 'local', timeNano: '1' } };
}

beforeEach(() => {
  host = createVolumeHost();
  engineRun = 'first';
  life = new AbortController();
});

afterEach(async () => {
  life.abort();
  await host.close();
});

describe('a mount', () => {
  it('takes over the file system of an unmount that waits for the disk', async () => {
    const flushing = Promise.withResolvers<undefined>();
    const flush = ({ signal }: Ctx) => {
      flushing.resolve(undefined);
      return sleep(60_000, signal);
    };
    host.changed = { fileSystems: { ...host.plane.fileSystems, flush } };
    await start();
    await plugin.service.mount(ctx, 'db', 'a');
    host.plane.effects.length = 0;
    const unmounting = plugin.service.unmount(ctx, 'db', 'a');
    await flushing.promise;
    // The timer's check gets the volume's lock before the mount does.
    const checking = plugin.upkeep.reconcile(ctx);
    await sleep(0);
    await plugin.service.mount(ctx, 'db', 'b');
    await Promise.all([unmounting, checking]);
    expect(host.plane.effects).toEqual([]);
    expect(await status()).toMatchObject({ mountsHere: 1 });
  });

  it('keeps the device and the attachment of a release that has begun', async () => {
    await start();
    await plugin.service.mount(ctx, 'db', 'a');
    host.plane.effects.length = 0;
    let mounting: Promise<string> | undefined;
    host.atPoint = (point) => {
      if (point === 'before unmountFileSystem') mounting = plugin.service.mount(ctx, 'db', 'b');
      return false;
    };
    await plugin.call(() => plugin.service.unmount(ctx, 'db', 'a'));
    await mounting;
    expect(host.plane.effects.map((effect) => effect.split(' ')[0])).toEqual(['unmount', 'mount']);
  });
});

describe('the mount for the copy of an image', () => {
  const [copy, container] = ['a'.repeat(64), 'b'.repeat(64)];
  const steps = () => host.plane.effects.map((effect) => effect.split(' ')[0]);

  beforeEach(async () => {
    await start();
    await plugin.service.mount(ctx, 'db', copy);
    host.plane.effects.length = 0;
    await plugin.service.unmount(ctx, 'db', copy);
  });

  it('stays for the container, whose own unmount releases it at once', async () => {
    await plugin.upkeep.reconcile(ctx);
    await plugin.service.mount(ctx, 'db', container);
    expect(steps()).not.toContain('unmount');
    plugin.upkeep.onEvent(eventOf('volume', 'mount'));
    await plugin.service.unmount(ctx, 'db', container);
    expect(await status()).toMatchObject({ attachedTo: '' });
  });

  it('stays while Compose copies secrets into the container', async () => {
    const mount = async () => {
      await plugin.service.mount(ctx, 'db', container);
      plugin.upkeep.onEvent(eventOf('volume', 'mount', { container: 'db' }));
    };
    plugin.upkeep.onEvent(eventOf('container', 'create'));
    for (let secret = 0; secret < 2; secret += 1) {
      await mount();
      await plugin.service.unmount(ctx, 'db', container);
    }
    await mount();
    expect(steps()).not.toContain('unmount');
    plugin.upkeep.onEvent(eventOf('container', 'start'));
    await plugin.service.unmount(ctx, 'db', container);
    expect(await status()).toMatchObject({ attachedTo: '' });
  });

  it('is released if no container starts', async () => {
    expect(await status()).toMatchObject({ mountsHere: 0, attachedTo: 'node-a' });
    await eventually(async () => {
      expect(await status()).toMatchObject({ attachedTo: '' });
    });
  });

  it('does not prevent a removal', async () => {
    await plugin.service.remove(ctx, 'db');
    expect(plugin.service.list()).toEqual([]);
  });
});

describe('a mount without a container', () => {
  const reconnected: StreamItem = {
    kind: 'dropout',
    dropout: { reason: 'reconnected', detail: '', sinceNano: '0', untilNano: '0' },
  };

  beforeEach(async () => {
    await start();
    await plugin.service.mount(ctx, 'db', 'a');
  });

  it('is released when the engine is back, without the timer', async () => {
    plugin.upkeep.follow({ ...ctx, signal: life.signal });
    engineRun = 'second';
    plugin.upkeep.onEvent(reconnected);
    await eventually(async () => {
      expect(await status()).toMatchObject({ mountsHere: 0, attachedTo: '' });
    });
  });

  it('is released if the plugin has restarted with the engine', async () => {
    plugin.die();
    engineRun = 'second';
    await start();
    await plugin.upkeep.reconcile(ctx);
    expect(await status()).toMatchObject({ mountsHere: 0, attachedTo: '' });
  });

  it('is released after the container that the new engine has restarted stops', async () => {
    engineRun = 'second';
    await plugin.service.mount(ctx, 'db', 'a');
    await plugin.upkeep.reconcile(ctx);
    expect(await status()).toMatchObject({ attachedTo: 'node-a' });
    await plugin.service.unmount(ctx, 'db', 'a');
    await plugin.upkeep.reconcile(ctx);
    expect(await status()).toMatchObject({ mountsHere: 0, attachedTo: '' });
  });

  it('stays if only the connection to the engine was lost, because the engine may be copying files', async () => {
    plugin.upkeep.onEvent(reconnected);
    await plugin.upkeep.reconcile(ctx);
    expect(await status()).toMatchObject({ mountsHere: 1 });
  });
});

it('a target in use that somebody has killed starts again without the timer', async () => {
  await start();
  await plugin.service.mount(ctx, 'db', 'a');
  plugin.upkeep.follow({ ...ctx, signal: life.signal });
  host.plane.world.targets.clear();
  plugin.upkeep.onEvent(
    eventOf('container', 'die', { ...ownAttributes('target'), 'openebs.volume': 'db', exitCode: '137' }),
  );
  await eventually(() => {
    expect(host.plane.world.targets.size).toBe(1);
  });
});
