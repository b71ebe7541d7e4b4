/** What the plan says about the speed of a database in each kind of pool. */
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { createHostPaths } from '../../../../../src/dataplane/host-paths.js';
import { sourceFile } from '../../../../../src/dataplane/pools/file/disks/sources.js';
import type { Core } from '../../../../../src/services/core.js';
import { commitCostIn } from '../../../../../src/services/projects/protection/commit-cost.js';
import { stub } from '../../../../support/stub.js';

it.each([
  ['default', 'about 90 %'],
  ['device', 'about 90 %'],
  ['image', '50 to 65 %'],
  ['replicated', 'a fifth to a third'],
  ['ceph', 'waits for Ceph'],
])('says for the pool %s what the page of costs says', async (pool, figure) => {
  const top = mkdtempSync(join(tmpdir(), 'costs-'));
  onTestFinished(() => {
    rmSync(top, { recursive: true });
  });
  const paths = createHostPaths(top, top);
  for (const kind of ['image', 'device'] as const) {
    const file = paths.view(sourceFile(paths, { pool: kind, kind }));
    mkdirSync(dirname(file), { recursive: true });
    writeFileSync(file, '');
  }
  const core = stub<Core>({
    paths,
    pools: stub({ of: (name) => stub({ hasHost: !['ceph', 'replicated'].includes(name) }) }),
    cephPools: stub({ isReplicated: (name) => name === 'replicated' }),
  });
  expect(await commitCostIn(core, pool)).toContain(figure);
  expect(readFileSync(new URL('../../../../../docs/costs.md', import.meta.url), 'utf8')).toContain(figure);
});
