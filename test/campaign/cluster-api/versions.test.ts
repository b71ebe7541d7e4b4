/**
 * Two engines that have no version of the API in common: 20.10 speaks at most 1.41, and the first releases of
 * 29 at least 1.44. The newer one stores images in containerd.
 */
import { createMemoryState } from '../../fakes/memory-state.js';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { serveClusterApi } from '../../../src/cluster/docker-api/server.js';
import type { EngineHost } from '../../../src/cluster/engines/engines.js';
import { createLog } from '../../../src/log.js';
import { execOk, waitFor } from '../../support/exec.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import { repository } from '../../support/lab-seed.js';
import { stub } from '../../support/stub.js';

const directory = mkdtempSync(join(tmpdir(), 'versions-'));
const socketPath = join(directory, 'docker.sock');
const stopping = new AbortController();
let hosts: LabHost[];

beforeAll(async () => {
  const folders = ['20.10', '28.5'].map((version) =>
    execFileSync(join(repository, 'plugin/dev/engine-folder.sh'), [version], { encoding: 'utf8' }).trim(),
  );
  const scripts = folders.map((folder) => `mount -t overlay -o lowerdir=${folder}/usr:/usr engine /usr`);
  const old = await startLabHost({ name: 'old', bootScript: scripts[0]! });
  process.env['DOCKER_MIN_API_VERSION'] = '1.44';
  const engineArgs = ['--feature=containerd-snapshotter=true'];
  hosts = [old, await startLabHost({ name: 'new', images: false, bootScript: scripts[1]!, engineArgs })];
  const engineHosts = hosts.map(({ name }, index): EngineHost => ({
    node: name,
    name,
    // The cast: the code only asks whether a host has a peer.
    peer: index === 0 ? null : ({} as never),
  }));
  const engines = {
    hosts: () => engineHosts,
    async open(_ctx: unknown, { name }: EngineHost) {
      const socket = connect({ path: hosts.find((host) => host.name === name)!.socket, allowHalfOpen: true });
      await once(socket, 'connect');
      return socket;
    },
  };
  void serveClusterApi(
    { log: createLog('silent'), signal: stopping.signal, requestId: 'test' },
    {
      // The cast: the server only lists the hosts and connects to them.
      engines: engines as never,
      socketPath,
      inventory: stub({ read: () => Promise.resolve(null) }),
      nodes: () => engineHosts.map(({ node }) => node),
      state: createMemoryState(),
      unavailableMs: () => 0,
      isEmpty: () => Promise.resolve(false),
      storedOn: (volume) => (volume === 'far' ? 'new' : null),
      scheduling: { rankForContainer: () => Promise.resolve([]) },
      reserveName: (_ctx, _name, action) => action(),
    },
  );
  await waitFor('the socket', () => existsSync(socketPath));
});

afterAll(async () => {
  stopping.abort();
  delete process.env['DOCKER_MIN_API_VERSION'];
  await Promise.all(hosts.map((host) => host.close()));
  rmSync(directory, { recursive: true });
});

const docker = (...args: string[]) => execOk('docker', ['-H', `unix://${socketPath}`, ...args]);

it('the client of the old engine uses containers of the new one, and images are copied in both directions', async () => {
  await docker(
    'run',
    '-d',
    '--name',
    'web',
    '-v',
    'far:/far',
    'lab',
    'sh',
    '-c',
    'echo said; exec sleep 1000',
  );
  expect(await docker('ps', '--format', '{{.Names}} {{.Label "openebs.host"}}')).toBe('web new');
  expect(await docker('exec', 'web', 'echo', 'hello')).toBe('hello');
  expect(await docker('logs', 'web')).toBe('said');
  await docker('exec', 'web', 'sh', '-c', 'echo kept > /file');
  await docker('commit', 'web', 'saved');
  expect(await docker('run', '--rm', 'saved', 'cat', '/file')).toBe('kept');
  // The image that both have is not copied again.
  expect(await docker('run', '--rm', '-v', 'far:/far', 'saved', 'cat', '/file')).toBe('kept');
  await docker('rm', '-f', 'web');
});
