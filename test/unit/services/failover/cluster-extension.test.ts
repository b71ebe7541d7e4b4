import { expect, it } from 'vitest';
import { forgetNode } from '../../../../src/cluster/requests/nodes.js';
import { clusterExtension } from '../../../../src/services/failover/cluster-extension.js';
import { failoverRecord } from '../../../../src/services/failover/failover-record.js';
import { failoverKeys } from '../../../../src/services/failover/keys.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { ctx } from '../../../fakes/volume-host.js';

it('ends the failover of the projects of a host that leaves', async () => {
  const state = createMemoryState();
  const lists = { problems: [], running: [], volumes: [], nameConflicts: [] };
  for (const node of ['a', 'b']) {
    const value = failoverRecord.encode({
      schema: 1,
      ...lists,
      name: node,
      node,
      standby: 'c',
      version: null,
      number: 0,
    });
    await state.transact(ctx, { if: [], then: [{ put: failoverKeys.failover(node), value }] });
  }
  await clusterExtension.beforeLeave?.run(ctx, state, 'a');
  const { entries } = await state.range(ctx, failoverKeys.failovers);
  expect(entries).toMatchObject([{ key: failoverKeys.failover('b') }]);
});

it('ends the pause of a host that is removed', async () => {
  const state = createMemoryState();
  await state.transact(ctx, { if: [], then: [{ put: failoverKeys.failoverPause('a'), value: '{}' }] });
  await forgetNode(ctx, state, 'a', [clusterExtension]);
  expect(await state.get(ctx, failoverKeys.failoverPause('a'))).toBeNull();
});
