import { expect, it } from 'vitest';
import type { RoleContainers } from '../../../src/dataplane/roles/role-container.js';
import { Keeper } from '../../../src/dataplane/vsm/keeper.js';
import { ctx } from '../../fakes/volume-host.js';
import { stub } from '../../support/stub.js';

it('checks the keeper once for all who wait, but never counts a check from before a call', async () => {
  let checks = 0;
  const first = Promise.withResolvers<never>();
  const roles = stub<RoleContainers>({
    observe: () => Promise.resolve(stub({ status: null })),
    ensure: () => (++checks === 1 ? first.promise : Promise.resolve(stub({}))),
  });
  const keeper = new Keeper({ roles, cluster: 'cluster', image: 'image' });
  const early = keeper.start(ctx);
  await expect.poll(() => checks).toBe(1);
  const waiting = Array.from({ length: 40 }, () => keeper.start(ctx));
  first.resolve(stub({}));
  await Promise.all([early, ...waiting]);
  expect(checks).toBe(2);
  await keeper.start(ctx);
  expect(checks).toBe(3);
});
