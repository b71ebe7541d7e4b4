import { expect, it } from 'vitest';
import { adminClientOf } from '../../../../src/admin/client.js';
import { parseTimePoint } from '../../../../src/admin/events-query.js';
import type { EventMessage } from '../../../../src/admin/messages.js';
import { readEvents } from '../../../../src/cli/dashboard/events.js';

const own = { name: 'openebs-job', 'openebs.container': 'openebs-job', 'openebs.role': 'job' };
const kinds = [
  { type: 'container', actor: 'c1', attributes: { ...own, name: 'web' } },
  { type: 'network', actor: 'n', attributes: { name: 'bridge', container: 'c2' } },
  { type: 'container', actor: 'c3', attributes: { name: 'openebs-files-A' } },
];
/** One event of ten is about the user's container, which has inherited the labels of the plugin. */
const journal = Array.from({ length: 3000 }, (_, index): EventMessage => ({
  node: 'a',
  action: String(index),
  scope: 'local',
  timeNano: String(1_700_000_000_000_000_000n + BigInt(index)),
  ...(kinds[index % 10] ?? { type: 'container', actor: 'c2', attributes: own }),
}));

const admin = adminClientOf(({ path, input }) => {
  if (path === '/v1/nodes') return Promise.resolve({ nodes: [] });
  const { limit, until = '1800000000' } = input as Record<string, string>;
  const found = journal.filter(({ timeNano }) => BigInt(timeNano) <= parseTimePoint('until', until, 0));
  return Promise.resolve({ events: found.slice(-Number(limit)), truncated: found.length > Number(limit) });
});

it("fills the list with the user's events, the newest first", async () => {
  const rows = await readEvents(admin, { hidesOwn: true });
  expect(rows.map((row) => row[3])).toEqual(
    Array.from({ length: 200 }, (_, index) => String(2990 - 10 * index)),
  );
});

it('shows all events on request', async () => {
  expect((await readEvents(admin, { hidesOwn: false }))[0]?.[4]).toBe('openebs-job');
});
