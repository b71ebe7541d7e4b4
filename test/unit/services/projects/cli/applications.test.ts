/** What `project ls` and `status` tell scripts about an application. */
import { expect, it } from 'vitest';
import { adminClientOf } from '../../../../../src/admin/client.js';
import type { CommandContext } from '../../../../../src/cli/command.js';
import { formatterFor } from '../../../../../src/cli/output/format.js';
import { commandTable, extensions } from '../../../../support/commands.js';
import { aliveNode } from '../../../../support/messages.js';
import { stub } from '../../../../support/stub.js';

const [EARLIER, LATER] = ['2026-01-01T03:00:00.000Z', '2026-01-02T03:00:00.000Z'];
const shop = { name: 'shop', volumes: ['db', 'files'] };
const report = { ...shop, host: 'web1', hasContainers: true, placesWithoutUndo: [], gaps: [], problems: [] };
const unprotected = { ...report, isProtected: false, undoesUpdates: false };

/** @param more further answers of the plugin. It fails all other requests. */
async function listed(statusOfVolumes: readonly object[], more: Record<string, unknown>): Promise<unknown> {
  const application = { ...shop, kind: 'project', node: 'a', state: 'running', containers: [], stopped: [] };
  const volumes = shop.volumes.map((name, index) => ({ name, status: { ...statusOfVolumes[index] } }));
  const answers: Record<string, unknown> = {
    '/v1/health': { version: '1', problems: {} },
    '/v1/cluster': { node: 'a', etcd: { usable: true } },
    '/v1/nodes': { nodes: [aliveNode('a', 'web1', { self: true })] },
    '/v1/volumes': { volumes },
    '/v1/applications': { applications: [application], stops: [] },
    ...more,
  };
  const admin = adminClientOf(({ path }) =>
    path in answers ? Promise.resolve(answers[path]) : Promise.reject(new Error('no answer')),
  );
  const command = commandTable.find(['project', 'ls'])!;
  const call = { names: [], options: { filter: [], quiet: false, format: 'json' } };
  const output = await (await command.load())(call, stub<CommandContext>({ admin, services: extensions }));
  return JSON.parse(formatterFor(command.json, 'json')(output));
}

it('does not call a project protected whose volumes only have schedules', async () => {
  const status = [LATER, EARLIER].map((lastSnapshotAt) => ({ snapshotSchedule: 'daily:7', lastSnapshotAt }));
  const row = await listed(status, { '/v1/project-reports': { projects: [unprotected] } });
  expect(row).toMatchObject({ isProtected: false, snapshotSchedule: 'daily:7', lastSnapshotAt: EARLIER });
  expect(JSON.stringify(row)).not.toMatch(/tone|\{age\}|ago|safeguards/);
});

it('names no schedule and no time that only some of its volumes have', async () => {
  const status = [{ snapshotSchedule: 'daily:7', lastSnapshotAt: LATER }, {}];
  const row = await listed(status, { '/v1/project-reports': { projects: [unprotected] } });
  expect(row).toMatchObject({ snapshotSchedule: null, lastSnapshotAt: null });
});

it('takes the schedule of a protected project, which the records of its volumes may still lack', async () => {
  const project = { ...report, isProtected: true, undoesUpdates: true, snapshotSchedule: 'hourly:24' };
  const row = await listed([], { '/v1/project-reports': { projects: [project] } });
  expect(row).toMatchObject({ isProtected: true, undoesUpdates: true, snapshotSchedule: 'hourly:24' });
});

it('says nothing about a protection that it could not read', async () => {
  expect(await listed([], {})).not.toHaveProperty('isProtected');
});

it('does not say that all places have undo if no host follows the project', async () => {
  const row = await listed([], { '/v1/project-reports': { projects: [] } });
  expect(row).toMatchObject({ isProtected: false });
  expect(row).not.toHaveProperty('placesWithoutUndo');
});
