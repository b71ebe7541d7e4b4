/**
 * `docker openebs` as an administrator uses it: the built script is in the folder where docker finds its CLI
 * plugins.
 */
import { existsSync } from 'node:fs';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { checksOf, cliFolder as folder, openebs as openebsOn, untilStatus, withCli } from '../support/cli.js';
import { startDashboard } from '../support/dashboard.js';
import { type Result, waitFor } from '../support/exec.js';
import { furtherTest } from '../support/exhaustive.js';
import type { LabHost } from '../support/lab.js';
import { repository } from '../support/lab-seed.js';
import { createVolume, runOn, startIdle, startProductHost, statusOf } from '../support/product.js';

let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'cli', bootScript: withCli() });
  await createVolume(host, 'db');
  await createVolume(host, 'web', { size: '2G', fs: 'xfs' });
  await startIdle(host, 'user', 'db');
}, 240_000);

afterAll(async () => {
  await host.close();
});

const openebs = (words: string): Promise<Result> => openebsOn(host, words);

async function runOk(words: string): Promise<string> {
  const result = await openebs(words);
  expect(result).toMatchObject({ code: 0, stderr: '' });
  return result.stdout;
}

async function json<Message>(words: string): Promise<Message> {
  const { stdout } = await openebs(`${words} --format json`);
  return JSON.parse(stdout) as Message;
}

const untilHealthy = () => untilStatus(host, 'the cluster is healthy', ({ healthy }) => healthy);

// The campaign tests its page in a browser.
test('the dashboard listens on 127.0.0.1, and shows the volumes only to the owner of its link', async () => {
  const dashboard = await startDashboard(host);
  const { origin, secret } = dashboard;
  const get = (path: string, given = '') =>
    host.shellOk(`curl -s -H 'authorization: Bearer ${given}' ${origin}${path}`);
  const { host: address, port } = new URL(origin);
  expect(await host.shellOk(`ss -Hltn sport = ${port} | awk '{ print $4 }'`)).toBe(address);
  expect(await get('/script.js')).toContain('If this host died');
  expect(await get('/api/overview')).toContain('missing or has expired');
  expect(JSON.parse(await get('/api/overview', secret))).toMatchObject({
    hosts: [{ name: 'cli' }],
    volumes: [{ name: 'db', fallback: null }, { name: 'web' }],
    applications: [{ name: 'user', kind: 'container', host: 'cli' }],
  });
  await dashboard.stop();
});

furtherTest('docker lists the command and shows its help', async () => {
  expect(await host.shellOk('docker --help')).toMatch(/openebs\*? +Manage volumes, snapshots and backups/);
  const help = await runOk('--help');
  for (const command of ['status', 'snapshot rollback', 'doctor', 'completion'])
    expect(help).toContain(command);
  expect(await host.shellOk('docker help openebs')).toBe(help.trim());
  expect(await runOk('events --help')).toContain('--since TIME');
  expect(await host.shellOk('docker -H unix:///run/docker.sock openebs volume ls -q')).toBe('db\nweb');
});

furtherTest('a misspelled command exits with 2 and suggests the right one', async () => {
  expect(await openebs('volume lss')).toMatchObject({
    code: 2,
    stdout: '',
    stderr: expect.stringContaining('did you mean ls?') as unknown,
  });
});

test('volume ls lists and filters volumes, and volume inspect shows one', async () => {
  await waitFor(
    'the plugin has measured the volume',
    async () => 'usedBytes' in (await statusOf(host, 'db')),
  );
  const lines = (await runOk('volume ls')).split('\n');
  expect(lines[0]).toMatch(/^NAME +STATE +SIZE +USED +FS +DATA ON +ATTACHED TO/);
  expect(lines[1]).toMatch(/^db +ready +1 GiB +[\d.]+ [KM]iB +ext4 +cli +cli +none$/);
  expect(lines[2]).toMatch(/^web +ready +2 GiB +[\d.]+ (bytes|[KM]iB) +xfs +cli +none$/);
  expect(await runOk('volume ls -q --filter fs=xfs')).toBe('web\n');
  expect(await runOk('volume ls -q --filter attached=cli')).toBe('db\n');
  const { id, iqn } = await statusOf(host, 'db');
  const shown = await runOk('volume inspect --pretty db');
  for (const fact of [id, iqn, '1 GiB', 'mounts here   1']) expect(shown).toContain(fact);
  expect(await json('volume inspect db')).toMatchObject([{ name: 'db', status: { id } }]);
  const absent = await openebs('volume inspect dbb');
  expect(absent).toMatchObject({ code: 1, stderr: 'there is no volume "dbb"; did you mean db?\n' });
});

furtherTest('host ls marks this host, and host inspect shows it', async () => {
  const self = await host.ok('info', '--format', '{{.ID}}');
  expect(await runOk('host ls')).toMatch(/\ncli \* +alive +127\.0\.0\.1 +\d+\./);
  expect(await json('host inspect cli')).toMatchObject([{ id: self, self: true, state: 'alive' }]);
  expect(await openebs('host inspect other')).toMatchObject({ code: 1 });
});

test('events filters by type, action and object', async () => {
  await runOn(host, 'web', 'true');
  await waitFor('the journal contains the start of the container', async () => {
    const { stdout } = await openebs('events --since 10m --type container --action start --actor user');
    return /container +start +user +image=lab/.test(stdout);
  });
  const { stdout } = await openebs('events --type volume --format json');
  const events = stdout
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line) as { type: string; actor: string });
  expect(new Set(events.map(({ type }) => type))).toEqual(new Set(['volume']));
  expect(events.map(({ actor }) => actor)).toContain('web');
  expect(await openebs('events --since tomorrow')).toMatchObject({ code: 2 });
});

furtherTest('version shows the same version and commit for the command and the plugin', async () => {
  const commit = existsSync('.git') ? '[0-9a-f]{8}(-dirty)?' : '\\w+';
  expect(await runOk('version')).toMatch(
    new RegExp(`^docker openebs +(\\d+\\.\\d+\\.\\d+ \\(commit ${commit}\\))\nplugin +\\1 on host `),
  );
});

furtherTest("docker's own completion and the script for bash complete names of volumes", async () => {
  expect(await runOk('__complete volume inspect d')).toBe('db\n:4\n');
  const script = await runOk('completion bash');
  const typed = `COMP_WORDS=(docker openebs volume inspect w); COMP_CWORD=4; __docker_openebs; echo "\${COMPREPLY[*]}"`;
  expect((await host.shell(`bash -s`, { input: `${script}\n${typed}\n` })).stdout).toBe('web\n');
});

describe('status', () => {
  test('reports a healthy host', async () => {
    await untilHealthy();
    const status = await runOk('status --verbose');
    expect(status).toMatch(/^etcd +healthy, runs on this host$/m);
    expect(status).toMatch(/^hosts +1 alive: cli \(this host\)$/m);
    // On a busy machine, VSMs have fallen asleep by now.
    expect(status).toMatch(/^volumes +2: 2 ready; 1 attached(; (1 VSM|2 VSMs) asleep .*)?$/m);
    expect(status).toMatch(/^registrator +ready: 3 policies, \d+ keys/m);
    expect(status).toMatch(/^All is well\./);
  });
});

describe('doctor', () => {
  test("accepts a working host, and distinguishes the plugin's ports from those of other programs", async () => {
    // Only a running target uses a port. A new volume has one; the targets of volumes that this host has just
    // used are stopped.
    await createVolume(host, 'spare');
    const found = await checksOf(host);
    for (const [name, what] of found)
      if (name !== 'disk') {
        expect(name).toEqual(name);
        expect(what).toEqual(expect.stringMatching(/^ok/));
      }
    expect(found.get('ports of etcd')).toBe("ok 23790 and 23791 are used by the plugin's etcd");
    expect(found.get('ports of volumes')).toMatch(/99[789] of 1000 free, [123] ports? used by volumes/);
    expect(found.get('disk')).toMatch(
      /a write with a flush to the disk at \/var\/lib\/openebs takes [\d.]+ ms/,
    );
    expect((await openebs('doctor')).code).toBe(0);
    expect(await host.shellOk('ls -A /var/lib/openebs')).not.toContain('.doctor');
    const other = host.spawn('node', ['-e', "require('net').createServer().listen(14000, '127.0.0.1')"]);
    await waitFor('the doctor reports the program that uses port 14000', async () =>
      ((await checksOf(host)).get('ports of volumes') ?? '').includes('14000 (node, process'),
    );
    await other.stop();
  });
});

test("the group of Docker's socket can look, and only root can change something", async () => {
  const group = await host.shellOk('stat -c %g /run/docker.sock');
  const user = (groups: string, line: string) =>
    host.shell(`DOCKER_CONFIG=/run/none setpriv --reuid 65534 --regid 65534 ${groups} ${line}`);
  const member = (line: string) => user(`--groups ${group}`, line);
  await untilHealthy();
  const [status, doctor, completed, removal, stranger, directory, records] = await Promise.all([
    member('docker openebs status'),
    member('docker openebs doctor'),
    member('docker openebs __complete volume inspect d'),
    member('docker openebs volume rm --now web'),
    user('--clear-groups', 'docker openebs host ls'),
    member('stat /run/openebs/admin.sock'),
    member('curl -s --unix-socket /run/openebs-read-only.sock http://x/v1/records'),
  ]);
  expect(status).toMatchObject({ code: 0, stderr: '' });
  expect(doctor.stdout).toMatch(/^OK +admin socket .*^No check failed\. \d checks need root/ms);
  expect(doctor.stdout).toMatch(/^SKIP +ports of etcd +not checked/m);
  expect(completed.stdout).toBe('db\n:4\n');
  expect(removal.code).toBe(3);
  expect(removal.stderr).toBe('this command needs root. Run:\n  sudo docker openebs volume rm --now web\n');
  expect(stranger.stderr).toMatch(
    /^no permission .* join the group docker .*\n {2}sudo docker openebs host ls\n$/,
  );
  expect(directory.stderr).toContain('Permission denied');
  expect(records.stdout).toContain('needs_root');
});

furtherTest('the static executable works on a host without Node', async () => {
  await host.shellOk(`cp ${repository}/build/docker-openebs-static ${folder}/docker-openebs`);
  await host.shellOk(
    `mkdir /var/lib/path; for name in docker sh; do ln -s "$(command -v $name)" /var/lib/path/; done`,
  );
  const result = await host.shell('PATH=/var/lib/path; ! command -v node; docker openebs volume ls -q');
  expect(result).toMatchObject({ code: 0, stdout: await runOk('volume ls -q') });
  expect(result.stdout).toMatch(/^db$/m);
});
