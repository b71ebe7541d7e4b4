import { expect, it } from 'vitest';
import { endpointsOf } from '../../../src/docker/container-spec.js';
import { restoreContainer } from '../../../src/docker/creation.js';
import { withHiddenSettings } from '../../../src/docker/hidden-settings.js';
import { saveContainer } from '../../../src/docker/saved-container.js';
import { containerShape } from '../../../src/docker/shapes.js';
import { MemoryEngine } from '../../fakes/memory-engine.js';
import { ctx } from '../../fakes/volume-host.js';

const Id = 'a'.repeat(64);
const SHORT_ID = Id.slice(0, 12);
const CHOSEN = '02:aa:bb:cc:dd:01';

const inspected = containerShape.parse({
  Id,
  Name: '/web',
  Image: 'sha256:web',
  Config: { Image: 'web', Hostname: 'front' },
  HostConfig: { NetworkMode: 'main', Mounts: [{ Type: 'image', Source: 'assets', Target: '/assets' }] },
  Mounts: [{ Type: 'image', Name: 'assets', Destination: '/assets' }],
  NetworkSettings: {
    Networks: {
      main: { Aliases: ['web', SHORT_ID, 'front'], MacAddress: '6e:11:22:33:44:55' },
      lan: { Aliases: ['front', SHORT_ID], MacAddress: CHOSEN },
      other: {},
    },
  },
});

const saved = saveContainer(
  withHiddenSettings(inspected, {
    NetworkSettings: { Networks: { main: { DesiredMacAddress: '' }, lan: { DesiredMacAddress: CHOSEN } } },
    MountPoints: { '/assets': { Spec: { Source: 'sha256:old' } } },
  }),
);

it('keeps the aliases and MAC addresses that the user has chosen, and no others', () => {
  expect(endpointsOf(saved.spec)).toEqual({
    main: { Aliases: ['web'] },
    lan: { Aliases: ['front'], MacAddress: CHOSEN },
    other: { Aliases: [] },
  });
});

it.each([
  [false, 'assets', 'sha256:old'],
  [true, 'sha256:old', 'sha256:new'],
])('mounts the former image again (a newer one keeps the tag: %s)', async (isKept, Source, tagged) => {
  const engine = new MemoryEngine();
  for (const id of ['sha256:web', 'sha256:old', 'sha256:new']) engine.images.set(id, {});
  engine.tags.set('assets', 'sha256:new');
  await restoreContainer(ctx, { engine, isTagKept: () => isKept }, saved);
  const { spec } = engine.containers.get('web')!;
  expect([spec.HostConfig?.Mounts?.[0]?.Source, engine.tags.get('assets')]).toEqual([Source, tagged]);
  // The engine would ignore the MAC address in a later request.
  expect(Object.keys(endpointsOf(spec))).toEqual(['main', 'lan']);
});
