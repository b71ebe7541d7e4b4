/** Hosts that share their engines, with Compose 5 and 2 in turn, and the pages about networks. */
import { expect } from 'vitest';
import { startApplicationHost } from './applications.js';
import { condaProgram } from './conda.js';
import { LONG_WAIT_MS, waitFor } from './exec.js';
import type { LabHost } from './lab.js';
import { blockOf } from './pages.js';
import { PoolLab, type } from './replicated-pool.js';

export function createNetworkLab(settings: Record<string, string> = {}): PoolLab {
  const start = ({ name = '' }) =>
    startApplicationHost(name, { CLUSTER_API: 'on', ...settings }, /[24]$/.test(name) ? '2.40.1' : '5.5.1');
  return new PoolLab({ start });
}

/** Waits until the output of a script matches. */
export function until(host: LabHost, script: string, pattern: RegExp): Promise<string> {
  const ask = async () => {
    const { stdout } = await type(host, script);
    expect(stdout).toMatch(pattern);
    return stdout || 'nothing';
  };
  return waitFor(`${script} prints ${String(pattern)}`, ask, { timeoutMs: LONG_WAIT_MS, everyMs: 1000 });
}

/** Returns a script that asks a container in the network `proxy`. */
export const asks = (name: string) =>
  `docker run --rm --network proxy -v /usr:/usr:ro lab curl -sS --max-time 2 http://${name}/`;

/** Returns a block of a page with the addresses of the lab's LAN. */
export function blockInLab(page: string, text: string): string {
  return withLabAddresses(blockOf(page, text));
}

export const withLabAddresses = (text: string) => text.replaceAll('10.0.0.', '10.99.0.');

/** Gives the host the image `traefik:v3.7`. */
export async function installTraefik(host: LabHost): Promise<void> {
  await host.ok('create', '--name', 'image', 'lab');
  await host.ok('cp', await condaProgram('traefik', '3.7.1'), 'image:/traefik');
  await host.ok(
    'commit',
    '--change',
    'ENTRYPOINT ["/traefik", "--global.checkNewVersion=false"]',
    'image',
    'traefik:v3.7',
  );
  await host.ok('rm', 'image');
}
