/** Two hosts each have their own project `app`. The findings, the notifier and its server are real. */
import { expect, it } from 'vitest';
import { observationOf } from '../../../../src/admin/status/alerts.js';
import { Notifier } from '../../../../src/admin/status/notifier.js';
import type { Problem } from '../../../../src/admin/status/problems.js';
import { Notifications } from '../../../../src/cluster/notifications/notifications.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { composeUp, createProjectVolume } from '../../../fakes/compose-project.js';
import { startPingServer } from '../../../fakes/ping-server.js';
import { PluginCluster } from '../../../fakes/plugin-cluster.js';
import { NODES } from '../../../fakes/services/snapshots/snapshot-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';
import { stub } from '../../../support/stub.js';

it('notifies of the beginning and the end of each outage, and gives each remedy its host', async () => {
  const [hosts, server] = [await PluginCluster.start(), await startPingServer()];
  for (const node of NODES) {
    await createProjectVolume(hosts, `db-${node}`, { name: 'app', node });
    await composeUp(hosts, { name: 'app', node, mounts: [`db-${node}:/data`] });
    await hosts.openebs('project protect app', node);
  }
  const notifications = new Notifications(hosts.memory);
  await notifications.set(ctx, { kind: 'ntfy', url: `${server.url}/topic`, isForFailuresOnly: true });
  server.calls.length = 0;
  const { entries } = await hosts.memory.range(ctx, keys.notifications);
  const readProblems = async () => (await hosts.findings()) as Problem[];
  const notifier = new Notifier(ctx, {
    node: 'one',
    notifications,
    cache: stub({ list: () => [...entries] }),
    link: stub({
      hosts: () => [],
      serveRequest: () => undefined,
      request: () => Promise.reject(new Error('no link')),
    }),
    canSend: () => true,
    observe: async () => observationOf(await readProblems(), 'one', true),
  });

  /** Waits until the project is down on these hosts. Returns the messages of the next checks. */
  async function sentWhenDownOn(...nodes: string[]): Promise<string[]> {
    await eventually(async () => {
      expect((await readProblems()).map(({ remedies }) => remedies[0]?.host).toSorted()).toEqual(nodes);
    });
    for (let check = 0; check < 3; check += 1) await notifier.check();
    return server.calls.splice(0).map(({ body }) => body);
  }

  await hosts.dockers.one.crash('app-app');
  expect(await sentWhenDownOn('one')).toEqual([
    expect.stringContaining('Cause: project app: it does not work'),
  ]);
  await hosts.dockers.two.crash('app-app');
  expect(await sentWhenDownOn('one', 'two')).toEqual([
    expect.stringContaining('Cause: project app on host two:'),
  ]);
  await hosts.follow(['docker', 'start', 'app-app'], 'one');
  expect(await sentWhenDownOn('two')).toEqual([expect.stringContaining('This has ended: project app: ')]);
  await hosts.follow(['docker', 'start', 'app-app'], 'two');
  expect(await sentWhenDownOn()).toEqual([
    expect.stringContaining('This has ended: project app on host two:'),
  ]);
}, 60_000);
