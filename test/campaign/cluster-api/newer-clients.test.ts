/** Clients that the lab hosts do not have: Compose 2 and 5, the command of Docker 29, and testcontainers-node. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { fromCondaForge, NEEDS_MICROMAMBA, withTestcontainers } from '../../support/clients.js';
import { onClusterOk, startApiHosts } from '../../support/cluster-api.js';
import { closeAll } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';

const folder = mkdtempSync(join(tmpdir(), 'newer-clients-'));
let hosts: LabHost[];
let one: LabHost;
let two: LabHost;

beforeAll(async () => {
  hosts = await startApiHosts();
  [one, two] = hosts as [LabHost, LabHost];
});

afterAll(async () => {
  await closeAll(hosts);
  rmSync(folder, { recursive: true });
});

it.for(['2.40.1', '5.5.1'])('Compose %s keeps each project on its host', async (version, { skip }) => {
  const programs = (await fromCondaForge('docker-compose', version)) ?? skip(NEEDS_MICROMAMBA);
  const compose = (words: string) =>
    onClusterOk(one, `cd ${folder}; ${programs}/docker-compose -p shop ${words}`);
  const write = (services: object, volumes: object) => {
    writeFileSync(join(folder, 'compose.yml'), JSON.stringify({ services, volumes }));
  };
  const containersOn = (host: LabHost) =>
    host.ok('ps', '-aq', '--filter', 'label=com.docker.compose.project=shop');

  const db = { image: 'lab', labels: { 'openebs.node': 'two' }, volumes: ['data:/data'] };
  const web = { image: 'lab', ports: ['8088:80'], depends_on: ['db'] };
  write({ db, web }, { data: {} });
  await compose('up -d');
  await compose('exec -T db sh -c "echo kept > /data/file"');
  const first = await containersOn(two);
  expect(first.split('\n')).toHaveLength(2);
  await compose('up -d');
  expect(await containersOn(two)).toBe(first);
  await one.ok('tag', 'lab-content', 'changed');
  write(
    { db, web: { ...web, image: 'changed', command: 'sh -c "echo second; exec sleep 1000"' } },
    { data: {} },
  );
  await compose('up -d');
  expect(await compose('logs web')).toMatch(/second/);
  await compose('down -t 0');
  expect(await compose('run --rm -T db cat /data/file')).toBe('kept');
  await compose('down -v -t 0');
  for (const host of hosts) {
    expect(await host.ok('volume', 'ls', '-q')).not.toContain('shop');
    expect(await host.ok('network', 'ls')).not.toContain('shop');
  }

  mkdirSync(join(folder, 'conf'), { recursive: true });
  writeFileSync(join(folder, 'conf/word'), 'hello\n');
  write({ reader: { image: 'lab', command: 'cat /conf/word', volumes: ['./conf:/conf'] } }, {});
  expect(await compose('up')).toMatch(/reader-1 +\| hello/);
  await compose('down');
});

it('the command of Docker 29 shows and uses two containers with the same name', async ({ skip }) => {
  const programs = (await fromCondaForge('docker-cli', '29.5.2')) ?? skip(NEEDS_MICROMAMBA);
  const docker = (script: string) => onClusterOk(one, `PATH=${programs}:$PATH; ${script}`);
  expect(await docker('docker --version')).toContain('29.5.2');
  for (const host of [one, two]) await host.ok('run', '-d', '--name', 'same', 'lab');
  expect(await docker('docker ps | grep -o "same@.*" | sort')).toBe('same@one\nsame@two');
  expect(await docker('echo typed | docker exec -i same@two cat')).toBe('typed');
  await one.ok('commit', 'same', 'saved');
  expect(await docker('echo x | docker run -i --rm --label openebs.node=two saved cat')).toBe('x');
  await docker('docker rm -f same@one same@two');
});

it('testcontainers-node starts, uses and removes containers on this host and on another one', async () => {
  const program = `
    const { GenericContainer, Wait } = require('testcontainers');
    const use = async (labels) => {
      const container = await new GenericContainer('lab')
        .withLabels(labels)
        .withCopyContentToContainer([{ content: 'copied', target: '/word' }])
        .withCommand(['sh', '-c', 'echo ready; exec sleep 1000'])
        .withExposedPorts(80)
        .withWaitStrategy(Wait.forLogMessage('ready'))
        .start();
      const { output, exitCode } = await container.exec(['sh', '-c', 'cat /word; exit 3']);
      const list = ['ps', '--format', '{{.Label "openebs.host"}}', '--filter', 'id=' + container.getId()];
      const host = require('child_process').execFileSync('docker', list, { encoding: 'utf8' }).trim();
      console.log(host, output, exitCode, container.getMappedPort(80) > 0);
      await container.stop();
    };
    use({}).then(() => use({ 'openebs.node': 'two' }));`;
  // Ryuk, which removes what a test has left, would need an image from a registry.
  const script = `cd ${await withTestcontainers()}; TESTCONTAINERS_RYUK_DISABLED=true ${process.execPath} -`;
  expect(await onClusterOk(one, script, { input: program })).toBe('one copied 3 true\ntwo copied 3 true');
  expect(await onClusterOk(one, 'docker ps -aq --filter label=org.testcontainers')).toBe('');
});
