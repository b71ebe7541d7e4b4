/** Finding and reading the files of a Ceph. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { type CephFileOptions, readCephFiles } from '../../../src/cli/ceph-files.js';

const CONF = '/etc/ceph/ceph.conf';
const KEYRING = '/etc/ceph/ceph.keyring';
const keyring = (...users: string[]) =>
  users.map((user) => `[client.${user}]\n\tkey = ${user}Key+/==\n\tcaps mon = "allow *"\n`).join('');

function read(files: Readonly<Record<string, string>>, options: CephFileOptions = {}) {
  const root = mkdtempSync(join(tmpdir(), 'ceph-files-'));
  onTestFinished(() => {
    rmSync(root, { recursive: true });
  });
  const all = { [CONF]: 'mon_host = 10.0.0.1', [KEYRING]: keyring('admin'), ...files };
  for (const [file, text] of Object.entries(all)) {
    mkdirSync(dirname(root + file), { recursive: true });
    writeFileSync(root + file, text);
  }
  return readCephFiles(options, root);
}

it.each([
  ['[global]\n\t mon_host = 10.0.0.1 10.0.0.2 # two', ['10.0.0.1', '10.0.0.2']],
  ['[global]\r\nmon host=a.example,b.example:6789\r\n', ['a.example', 'b.example:6789']],
  ['[global]\nmon-host = "10.0.0.1;10.0.0.2"', ['10.0.0.1', '10.0.0.2']],
  ['[global]\nmon_host = 10.0.0.1,\\\n  10.0.0.2', ['10.0.0.1', '10.0.0.2']],
  ['mon_host = [v2:a:3300/0,v1:a:6789/0] [v2:b:3300/0]', ['[v2:a:3300/0,v1:a:6789/0]', '[v2:b:3300/0]']],
  ['mon_host = [v2:[fd::1]:3300,v1:[fd::1]:6789],[fd::2]', ['[v2:[fd::1]:3300,v1:[fd::1]:6789]', '[fd::2]']],
  ['[global]\nmon_host = a\n[client]\nmon_host = b\n[osd]\nmon_host = c', ['b']],
  ['[mon.a]\npublic_addr = 10.0.0.1\n[mon.b]\nmon addr = 10.0.0.2:6789', ['10.0.0.1', '10.0.0.2:6789']],
])('reads the monitors of %j', async (text, monitors) => {
  expect(await read({ [CONF]: text })).toMatchObject({ monitors, user: 'admin', secret: 'adminKey+/==' });
});

it('prefers Proxmox to /etc/ceph, and the user openebs to the administrator', async () => {
  const files = {
    '/etc/pve/ceph.conf': 'mon_host = pve',
    '/etc/pve/priv/ceph.client.admin.keyring': keyring('admin'),
    '/etc/pve/priv/ceph.client.openebs.keyring': keyring('openebs'),
  };
  expect(await read(files)).toMatchObject({ monitors: ['pve'], user: 'openebs' });
  expect(await read(files, { user: 'client.admin' })).toMatchObject({ user: 'admin' });
});

it('does not choose among the users of one keyring', async () => {
  const files = { [KEYRING]: keyring('one', 'two') };
  await expect(read(files)).rejects.toThrow('has keys for one, two: choose one with --user');
  expect(await read(files, { user: 'two' })).toMatchObject({ secret: 'twoKey+/==' });
});

it('shows neither the content of a wrong file nor a key that was given as a path', async () => {
  const reasons = await Promise.all(
    [
      read({ [CONF]: keyring('admin') }),
      read({ [KEYRING]: 'adminKey' }),
      read({}, { keyring: 'adminKey' }),
    ].map((reading) => reading.then(() => '', String)),
  );
  expect(reasons).toEqual([
    expect.stringContaining('names no monitor'),
    expect.stringContaining('is no keyring'),
    expect.stringContaining('cannot read the file of --keyring'),
  ]);
  expect(reasons.join()).not.toContain('adminKey');
});
