/** `dashboard --service`, with a systemd whose restart succeeds also if the program does not start. */
import { once } from 'node:events';
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { ListenAddress } from '../../../../src/cli/dashboard/options.js';
import { type Dashboard, serveDashboard } from '../../../../src/cli/dashboard/server.js';
import { installService } from '../../../../src/cli/dashboard/service.js';
import { freePort } from '../../../support/free-ports.js';

const address = '127.0.0.1';

async function listenAsOther(port: number): Promise<void> {
  const other = createServer((_request, response) => response.end('another program'));
  onTestFinished(() => other[Symbol.asyncDispose]());
  await once(other.listen(port, address), 'listening');
}

/** @param instead happens at a restart in place of the start of the dashboard */
function startSystemd(instead?: (listen: ListenAddress) => unknown) {
  const directory = mkdtempSync(join(tmpdir(), 'service-'));
  const unitFile = join(directory, 'unit');
  const changes: string[] = [];
  let running: Dashboard | undefined;
  onTestFinished(() => {
    running?.close();
    rmSync(directory, { recursive: true });
  });
  const restart = async (listen: ListenAddress) => {
    running?.close();
    await running?.ended;
    running = await serveDashboard({ api: {}, script: '', style: '', secret: 's', listen, idleMs: Infinity });
  };
  const install = (listen: ListenAddress) => {
    const systemctl = async (verb = '') => {
      if (verb === 'is-active' && !running) throw new Error('inactive');
      if (!['show', 'is-active'].includes(verb)) changes.push(verb);
      if (verb === 'restart') await (instead ?? restart)(listen);
    };
    const settings = { listen, url: undefined, secretFile: join(directory, 'secret') };
    return installService(settings, { unitFile, systemctl, startMs: instead ? 300 : 60_000 });
  };
  return { changes, install, unitFile };
}

it('prints the link of a service that answers, also if that has the port already', async () => {
  const { install } = startSystemd();
  const port = await freePort();
  for (let round = 0; round < 2; round += 1)
    expect((await install({ address, port })).text).toBe(`http://${address}:${String(port)}/\n`);
});

it('changes nothing if another program has the port', async () => {
  const { changes, install, unitFile } = startSystemd();
  const port = await freePort();
  await listenAsOther(port);
  await expect(install({ address, port })).rejects.toThrow(/EADDRINUSE.*choose another --listen/);
  expect([changes, existsSync(unitFile)]).toEqual([[], false]);
});

it('keeps a service that works if its new port is taken', async () => {
  const { changes, install, unitFile } = startSystemd();
  await install({ address, port: await freePort() });
  const before = [readFileSync(unitFile, 'utf8'), ...changes];
  const port = await freePort();
  await listenAsOther(port);
  await expect(install({ address, port })).rejects.toThrow('nothing was changed');
  expect([readFileSync(unitFile, 'utf8'), ...changes]).toEqual(before);
});

it.each([
  ['ends at once', () => undefined],
  ['loses its port to another one', ({ port }: ListenAddress) => listenAsOther(port)],
])('fails, and disables the service, if its program %s', async (_case, instead) => {
  const { changes, install } = startSystemd(instead);
  await expect(install({ address, port: await freePort() })).rejects.toThrow(/does not answer.*journalctl/);
  expect(changes.at(-1)).toBe('disable');
});
