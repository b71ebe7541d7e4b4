import { afterAll, beforeAll, expect, test } from 'vitest';
import type { NodeMessage, NodesMessage } from '../../../src/admin/messages/nodes.js';
import { waitFor } from '../../support/exec.js';
import { admin } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, runOn, startProductHost } from '../../support/product.js';

let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'settings' }, { NODE_LABELS: 'rack=1,site=here' });
}, 300_000);

afterAll(() => host.close());

async function self(): Promise<NodeMessage> {
  const { nodes } = await admin<NodesMessage>(host, 'GET', '/v1/nodes');
  return nodes.find((node) => node.self)!;
}

const set = async (settings: object) =>
  admin(host, 'POST', `/v1/nodes/${(await self()).id}/settings`, settings);

test('labels that are set through the API override those of NODE_LABELS until they are removed', async () => {
  const shown = (labels: Readonly<Record<string, string>>) =>
    waitFor(
      `labels ${JSON.stringify(labels)}`,
      async () =>
        JSON.stringify(Object.entries((await self()).labels).sort()) ===
        JSON.stringify(Object.entries(labels).sort()),
    );
  await waitFor('the node has a record', async () => (await self()).labels['rack'] === '1');
  await set({ labels: { rack: '2', disk: 'ssd' } });
  await shown({ rack: '2', site: 'here', disk: 'ssd' });
  await set({ labels: { rack: null } });
  await shown({ rack: '1', site: 'here', disk: 'ssd' });
});

test('a drained host rejects new volumes with the reason, and its existing volumes still work', async () => {
  await createVolume(host, 'kept', { size: '200M' });
  await runOn(host, 'kept', 'echo before > /data/word');
  await set({ drained: true });
  expect((await self()).drained).toBe(true);
  const { hostname } = await self();
  await expect(createVolume(host, 'more', { size: '200M' })).rejects.toThrow(
    new RegExp(
      `volume more cannot be created here because host ${hostname} is drained: .*docker openebs host drain ${hostname} --undo`,
    ),
  );
  expect(await host.ok('volume', 'ls', '-q')).toBe('kept');
  expect(await runOn(host, 'kept', 'cat /data/word')).toBe('before');
  await set({ drained: false });
  await createVolume(host, 'more', { size: '200M' });
  await host.ok('volume', 'rm', 'kept', 'more');
});
