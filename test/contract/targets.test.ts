/**
 * The fake targets, for tests of the volume service, must behave like the real ones
 * (test/quick/access.test.ts).
 */
import type { Ctx } from '../../src/context.js';
import { createLog } from '../../src/log.js';
import { createFakeDataPlane } from '../fakes/data-plane.js';
import { defaultOptions } from '../fakes/volume.js';
import { describeTargets } from './targets-contract.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };

describeTargets(ctx, () => {
  const { pool, targets } = createFakeDataPlane();
  return {
    targets,
    specOf: (volumeId, epoch) => ({
      ...defaultOptions,
      volume: volumeId,
      volumeId,
      iqn: `iqn.${volumeId}`,
      address: '127.0.0.1',
      port: 1,
      admit: { initiatorIqn: 'iqn.node', chapUser: `${volumeId}-${String(epoch)}`, chapSecret: 's', epoch },
      isDirect: false,
      isLocal: true,
      isThick: false,
      generation: 1,
    }),
    createData: (spec) => pool.create(ctx, spec, () => Promise.resolve(false)),
  };
});
