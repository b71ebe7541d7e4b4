import { afterEach, beforeEach, expect, it } from 'vitest';
import { createVolumeHost, ctx, type VolumeHost } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';

let host: VolumeHost;

beforeEach(() => {
  host = createVolumeHost('auto');
});

afterEach(() => host.close());

it('upkeep begins to watch the files of a volume after a driver call, without a regular check', async () => {
  const watched: string[] = [];
  host.changed = {
    sensors: {
      watch: ({ volumeId }) => Promise.resolve(watched.push(volumeId) > 0),
      fingerprintOf: () => Promise.resolve(''),
      pollHost: () => Promise.resolve({ hasPoolChanged: false, hasOtherChange: false, remounted: [] }),
    },
  };
  const plugin = await host.start();
  plugin.upkeep.follow(ctx);
  await plugin.service.create(ctx, 'db', {});
  const { id } = (await plugin.service.get(ctx, 'db')).status;
  await eventually(() => {
    expect(watched).toContain(id);
  });
});
