import { expect, it } from 'vitest';
import { type AdminCall, adminClientOf } from '../../../src/admin/client.js';

it('turns a call into its method, its path and its input', async () => {
  const calls: AdminCall[] = [];
  const admin = adminClientOf((call) => Promise.resolve(calls.push(call)));
  await admin.get('/v1/pools/default');
  expect(calls).toEqual([{ method: 'GET', path: '/v1/pools/default', input: {} }]);
});
