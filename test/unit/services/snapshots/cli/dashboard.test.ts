import { expect, it } from 'vitest';
import { adminClientOf } from '../../../../../src/admin/client.js';
import { dashboard } from '../../../../../src/services/snapshots/cli/dashboard.js';

it('lets a snapshot hold writers for long only with consent', async () => {
  const inputs: unknown[] = [];
  const admin = adminClientOf(({ input }) => Promise.resolve(inputs.push(input)));
  const handle = dashboard.createApi!(admin)['POST /api/snapshot']!;
  await handle({ volume: 'db' });
  await handle({ volume: 'db', yes: 'true' });
  expect(inputs).toMatchObject([{ maxHoldMs: 5000 }, { maxHoldMs: undefined }]);
});
