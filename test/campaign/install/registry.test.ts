/**
 * A host gets nothing but the plugin, from a real registry. It has neither Node nor the archive nor this
 * source code.
 */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect } from 'vitest';
import { openebsOk, tokenIn, withCli } from '../../support/cli.js';
import { closeAll } from '../../support/forming.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import { registryName, startRegistry } from '../../support/lab-seed.js';
import { DOCKER_ALONE, type, typeOk } from '../../support/new-user.js';
import { blockOf } from '../../support/pages.js';
import { laterName, laterVersion, registryWithLater } from '../../support/plugin-variant.js';
import { createVolume, inside, runOn, startIdle, startProductHost } from '../../support/product.js';
import { createSequence } from '../../support/sequence.js';

let host: LabHost;
let first: LabHost;

beforeAll(async () => {
  const storage = await registryWithLater();
  first = await startProductHost({ name: 'first', bootScript: withCli() });
  const bootScript = `mkdir /var/lib/registry; mount --bind ${storage} /var/lib/registry; ${DOCKER_ALONE}`;
  host = await startLabHost({ name: 'bare', bootScript });
  await startRegistry(host, '/var/lib/registry');
});

afterAll(() => closeAll([host, first]));

/**
 * Returns the block of commands in a page that has this text, with the name of a plugin in the lab's
 * registry.
 */
const blockWith = (page: string, text: string, plugin: string) => `PLUGIN=${plugin}\n${blockOf(page, text)}`;

const step = createSequence();

step('the first commands of README.md install the plugin, and the plugin installs its command', async () => {
  const printed = await typeOk(host, blockWith('../README', 'docker plugin install', registryName));
  expect(printed).toContain('All is well.');
});

step('the host joins a cluster, uses its volumes, and backs one up', async () => {
  await createVolume(first, 'shared', { size: '200M' });
  const invitation = await openebsOk(first, `cluster init --advertise ${first.address} --hosts 1`);
  await typeOk(host, 'docker openebs cluster join -', `${tokenIn(invitation)}\n`);
  await runOn(host, 'shared', 'echo here >/data/note');
  await createVolume(host, 'db', { size: '200M' });
  await startIdle(host, 'app', 'db');
  await inside(host, 'app', 'echo kept >/data/note');
  mkdirSync(join(host.lib, 'backups'));
  await typeOk(host, 'docker openebs backup repo add nas /var/lib/backups; docker openebs backup create db');
  expect(await typeOk(host, 'docker openebs backup ls db')).toMatch(/\bdb\b/);
});

step('the command follows docker plugin upgrade', async () => {
  await typeOk(host, blockWith('install', 'docker plugin upgrade', laterName));
  const versions = await typeOk(
    host,
    'docker openebs version --format "{{.Client.Version}} {{.Plugin.Version}}"',
  );
  expect(versions).toBe(`${laterVersion} ${laterVersion}\n`);
  expect(await host.shellOk('ls /var/lib/openebs-cli')).toBe('docker-openebs\nlater\nuninstall.sh');
  expect(await inside(host, 'app', 'cat /data/note')).toBe('kept');
});

step(
  'the command says that the plugin is disabled or removed, and its advice removes the rest but the data',
  async () => {
    await host.ok('rm', '-f', 'app');
    await host.ok('plugin', 'disable', '-f', 'openebs');
    expect(await type(host, 'docker openebs status')).toMatchObject({
      code: 3,
      stderr: 'the plugin openebs is disabled: run docker plugin enable openebs\n',
    });
    await host.ok('plugin', 'rm', '-f', 'openebs');
    const { code, stderr } = await type(host, 'docker openebs status');
    expect(code).toBe(3);
    expect(stderr).toEqual(expect.stringContaining('is not installed on this host'));
    const [, uninstall = ''] = /sudo (\S+uninstall\.sh)/.exec(stderr) ?? [];
    expect((await type(host, uninstall)).stderr).toContain('this host is in a cluster');
    await typeOk(host, `${uninstall} --force`);
    expect(await host.ok('ps', '-aq')).toBe('');
    expect(
      await host.shellOk('find /usr/local/lib /var/lib -name "*openebs-cli" -o -name docker-openebs'),
    ).toBe('');
    expect(await host.shellOk('find /var/lib/openebs -name disk.img | wc -l')).toBe('1');
  },
);
