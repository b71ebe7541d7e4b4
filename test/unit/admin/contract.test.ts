/** The types that the command derives from the declarations of routes. The compiler checks these tests. */
import { expect, expectTypeOf, it } from 'vitest';
import { type AdminCall, adminClientOf } from '../../../src/admin/client.js';

const calls: AdminCall[] = [];
const admin = adminClientOf((call) => Promise.resolve(calls.push(call)));

it('gives a call the type of its answer', async () => {
  expectTypeOf(await admin.get('/v1/pools/default')).toEqualTypeOf<{ name: string }>();
  expect(calls).toEqual([{ method: 'GET', path: '/v1/pools/default', input: {} }]);
});

it('does not compile a wrong call', () => {
  // @ts-expect-error: there is no such path
  void admin.get('/v1/pool');
  // @ts-expect-error: the path has no route with this method
  void admin.post('/v1/health');
  // @ts-expect-error: the input is missing
  void admin.remove('/v1/volumes/:name');
  // @ts-expect-error: the route has no such field
  void admin.post('/v1/pools/remove', { name: 'fast', isForced: true });
  // @ts-expect-error: the route takes no input
  void admin.get('/v1/health', { verbose: '1' });
  // @ts-expect-error: the field has another type
  void admin.post('/v1/cluster/voters', { voters: 2 });
});
