/**
 * The fake access to volumes, for tests of the volume service, must behave like the real one
 * (test/quick/access.test.ts).
 */
import type { Ctx } from '../../src/context.js';
import type { AccessKind } from '../../src/dataplane/access/access.js';
import { createLog } from '../../src/log.js';
import { createFakeDataPlane } from '../fakes/data-plane.js';
import { defaultOptions } from '../fakes/volume.js';
import { type AccessWorld, describeAccess } from './access-contract.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };

function startWorld(kind: AccessKind): Promise<AccessWorld> {
  const { access, targets, world } = createFakeDataPlane();
  const specOf = (volumeId: string, epoch: number) => {
    const chapUser = `${volumeId}-${String(epoch)}`;
    const account = { initiatorIqn: 'iqn.node', chapUser, chapSecret: 's', epoch };
    const spec = { ...defaultOptions, volume: volumeId, volumeId, iqn: `iqn.${volumeId}` };
    const target = {
      ...spec,
      address: '127.0.0.1',
      port: 1,
      admit: account,
      isLocal: true,
      generation: 1,
      isThick: false,
    };
    return { device: { ...spec, kind, target: { iqn: spec.iqn, portal: '127.0.0.1:1' }, account }, target };
  };
  return Promise.resolve({
    start: () => access,
    async serve(volumeId, epoch) {
      const { device, target } = specOf(volumeId, epoch);
      world.backing.set(volumeId, device.sizeBytes);
      if (kind === 'direct') await targets.release(ctx, { ...target, isDirect: true });
      else await targets.ensure(ctx, { ...target, isDirect: false });
      return device;
    },
    serveAnother: (volumeId, epoch) =>
      targets.ensure(ctx, { ...specOf(volumeId, epoch).target, isDirect: false }),
    hold(device) {
      world.heldDevices.add(device);
      return Promise.resolve(() => {
        world.heldDevices.delete(device);
        return Promise.resolve();
      });
    },
    end: () => Promise.resolve(),
  });
}

for (const kind of ['iscsi', 'direct'] as const) describeAccess(kind, ctx, () => startWorld(kind));
