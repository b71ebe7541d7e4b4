/** Follows "Status and notifications" on three hosts that fail. A fourth machine stands in for ntfy. */
import { afterAll, beforeAll, expect } from 'vitest';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { closeAll, initCluster, joinCluster, waitForVoters } from '../../support/forming.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import { typeOk } from '../../support/new-user.js';
import { blockOf } from '../../support/pages.js';
import { createVolume, startProductHost } from '../../support/product.js';
import { createSequence } from '../../support/sequence.js';

const NTFY = `
  require('node:http').createServer(async (request, response) => {
    console.log('message', JSON.stringify(await require('node:stream/consumers').text(request)));
    response.end();
  }).listen(8099, () => console.log('listening'));`;

const hosts: LabHost[] = [];
let web: [LabHost, LabHost, LabHost];
let server: { output(): string };
let read = 0;

/** Waits for a message that matches, and returns all since the last call. */
async function until(pattern: RegExp): Promise<string[]> {
  const ask = () => {
    const all = Array.from(
      server.output().matchAll(/^message (.*)$/gm),
      ([, text]) => JSON.parse(text!) as string,
    );
    expect(all.slice(read)).toContainEqual(expect.stringMatching(pattern));
    return Promise.resolve(all.slice(read));
  };
  const messages = await waitFor(`a message says ${String(pattern)}`, ask, { timeoutMs: LONG_WAIT_MS });
  read += messages.length;
  return messages;
}

const untilWell = (host: LabHost) =>
  waitFor('all is well', async () => {
    expect((await openebs(host, 'status')).stdout).toContain('All is well');
    return true;
  });

beforeAll(async () => {
  for (const name of ['web1', 'web2', 'web3'])
    hosts.push(await startProductHost({ name, bootScript: withCli() }));
  web = [hosts[0]!, hosts[1]!, hosts[2]!];
  const token = await initCluster(web[0]);
  await Promise.all(web.slice(1).map((host) => joinCluster(host, token)));
  await waitForVoters(web[0], 3);
  await createVolume(web[1], 'posts', { size: '128M' });
  await web[1].ok(
    'run',
    '-d',
    '--name',
    'blog',
    '--restart',
    'always',
    '-v',
    'posts:/data',
    'lab',
    'sleep',
    '9999',
  );
  hosts.push(await startLabHost({ name: 'ntfy', images: false }));
  server = hosts[3]!.spawn(process.execPath, ['-e', NTFY]);
  await waitFor('the server listens', () => Promise.resolve(server.output().includes('listening')));
  await untilWell(web[0]);
});

afterAll(() => closeAll(hosts));

const step = createSequence();

step('the commands of the page send two tests', async () => {
  const url = `http://${hosts[3]!.address}:8099/topic\n`;
  await typeOk(web[0], `set -e; ${blockOf('monitoring', 'notify add').replaceAll('sudo ', '')}`, url);
  await typeOk(web[0], `set -e; ${blockOf('monitoring', 'openebs events')}`);
  expect(await until(/This is a test/)).toHaveLength(2);
});

step('a restart of the plugin is no problem', async () => {
  await web[1].ok('plugin', 'disable', '-f', 'openebs');
  const { code, stdout } = await openebs(web[0], 'status');
  expect({ code, stdout }).toMatchObject({
    code: 0,
    stdout: expect.stringContaining('Waiting for the restart of web2') as string,
  });
  await web[1].ok('plugin', 'enable', 'openebs');
  await untilWell(web[0]);
});

step('a dead host is one problem, which begins with its application, and is sent once', async () => {
  await web[1].powerOff();
  expect(await until(/host web2: is unavailable/)).toEqual([
    expect.stringMatching(/^blog is down.*\nCause: host web2/),
  ]);
  const { stdout } = await openebs(web[0], 'status');
  expect(stdout).toMatch(/^1 problem:\n {2}blog is down.*\n +cause: host web2: is unavailable/);
  expect(stdout).not.toContain('etcd');
  expect((await openebs(web[0], 'status --verbose')).stdout).toContain(
    'therefore, host web2: its etcd member',
  );
  await web[1].powerOn();
  expect(await until(/^This has ended: host web2/)).toHaveLength(1);
  await untilWell(web[0]);
});

step('the death of the host that sends is reported by another', async () => {
  const listed = await openebsOk(web[0], `host ls --format '{{.ID}} {{.Name}}'`);
  const [, name = ''] = listed.trim().split('\n').toSorted()[0]!.split(' ');
  const sender = web[Number(name.at(-1)) - 1]!;
  await sender.powerOff();
  const messages = await until(new RegExp(`host ${name}: is unavailable`));
  expect(messages.filter((text) => text.includes(`host ${name}: is unavailable`))).toHaveLength(1);
  await sender.powerOn();
  await until(new RegExp(`^This has ended: host ${name}`));
});

step('the last host reports that etcd has lost its majority', async () => {
  await Promise.all([web[0].powerOff(), web[1].powerOff()]);
  expect((await until(/^etcd: (most of its hosts are down|the majority is lost)/)).at(-1)).toContain(
    'Reported by host web3',
  );
  await Promise.all([web[0].powerOn(), web[1].powerOn()]);
  await until(/^This has ended: etcd/);
});
