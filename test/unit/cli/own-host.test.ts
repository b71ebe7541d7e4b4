import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import type { EngineClient } from '../../../src/cli/command.js';
import { createEngineClient } from '../../../src/cli/engine-client.js';
import { requireOwnEngine } from '../../../src/cli/own-host.js';

const root = mkdtempSync(join(tmpdir(), 'own-host-'));
mkdirSync(join(root, 'run/openebs/hosts'), { recursive: true });
writeFileSync(join(root, 'run/openebs/hosts/web2.sock'), '');
symlinkSync(join(root, 'run'), join(root, 'var-run'));
symlinkSync(join(root, 'run/openebs/hosts/web2.sock'), join(root, 'link.sock'));

afterAll(() => {
  rmSync(root, { recursive: true });
});

const PLUGIN = { Enabled: true, Config: { Interface: { Socket: 'openebs.sock' } } };

function engineAt(file: string, info?: { Name: string; ID: string }, plugins = [PLUGIN]): EngineClient {
  const engine = createEngineClient(`unix://${join(root, file)}`);
  return info ? { ...engine, ask: (path) => Promise.resolve(path === '/info' ? info : plugins) } : engine;
}

const WEB1 = { Name: 'web1', ID: 'one' };
const own = {
  hostname: 'web1',
  engine: engineAt('var-run/docker.sock', WEB1),
  sockets: join(root, 'run/openebs'),
};

it.each([
  ['the socket of another host', engineAt('run/openebs/hosts/web2.sock', WEB1), 'web2'],
  ['that socket by another path', engineAt('var-run/openebs/hosts/web2.sock', WEB1), 'web2'],
  ['a link to that socket', engineAt('link.sock', WEB1), 'web2'],
  ['the socket of a host that has left', engineAt('run/openebs/hosts/gone.sock'), 'gone'],
  ['a tunnel', engineAt('tunnel.sock', { Name: 'web3', ID: 'one' }), 'web3'],
  [
    'a tunnel to a host of the same name',
    engineAt('tunnel.sock', { Name: 'web1', ID: 'two' }),
    'the host of',
  ],
  ['a tunnel that is closed', engineAt('tunnel.sock'), 'the host of'],
  ['an engine over TCP', createEngineClient('tcp://10.0.0.2:2376'), 'the host of'],
])('refuses %s', async (_, chosen, there) => {
  await expect(requireOwnEngine(chosen, own)).rejects.toThrow(`: run the command on ${there}`);
});

it.each([
  ['the default socket, also while Docker is down', engineAt('run/docker.sock')],
  ['a second socket of the engine', engineAt('second.sock', WEB1)],
])('accepts %s', async (_, chosen) => {
  expect(await requireOwnEngine(chosen, own)).toBe(chosen);
});

it.each([
  ['is down', engineAt('run/docker.sock')],
  ['does not have the plugin', engineAt('run/docker.sock', WEB1, [])],
])('accepts another engine of this host if the default one %s', async (_, engine) => {
  const chosen = engineAt('other.sock', { Name: 'web1', ID: 'two' });
  expect(await requireOwnEngine(chosen, { ...own, engine })).toBe(chosen);
});

it.each(['docker.sock', 'hosts/web1.sock'])(
  "uses the default engine instead of the plugin's %s, which ends with the plugin",
  async (file) => {
    expect(await requireOwnEngine(engineAt(`run/openebs/${file}`), own)).toBe(own.engine);
  },
);
