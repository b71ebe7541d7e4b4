/**
 * Clients that the lab hosts do not have: Compose 2 and 5, the command of Docker 29, and testcontainers-node.
 */
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { condaProgram, whyNoConda } from '../../support/conda.js';
import { blockOf } from '../../support/pages.js';
import { withTestcontainers } from '../../support/testcontainers.js';
import { onClusterOk, startApiHosts } from '../../support/cluster-api.js';
import { waitFor } from '../../support/exec.js';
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
  if (whyNoConda !== null) skip(whyNoConda);
  const program = await condaProgram('docker-compose', version);
  const compose = (words: string) => onClusterOk(one, `cd ${folder}; ${program} -p shop ${words}`);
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
  await hosts[2]!.ok('tag', 'lab-content', 'changed');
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
  if (whyNoConda !== null) skip(whyNoConda);
  const programs = dirname(await condaProgram('docker-cli', '29.5.2', 'docker'));
  const docker = (script: string) => onClusterOk(one, `PATH=${programs}:$PATH; ${script}`);
  expect(await docker('docker --version')).toContain('29.5.2');
  for (const host of [one, two]) await host.ok('run', '-d', '--name', 'same', 'lab');
  expect(await docker('docker ps | grep -o "same@.*" | sort')).toBe('same@one\nsame@two');
  expect(await docker('echo typed | docker exec -i same@two cat')).toBe('typed');
  await one.ok('commit', 'same', 'saved');
  expect(await docker('echo x | docker run -i --rm --label openebs.node=two saved cat')).toBe('x');
  await docker('docker rm -f same@one same@two');
});

it('a laptop uses all hosts over SSH, with the commands of the documentation', async ({ skip }) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const programs = dirname(await condaProgram('docker-cli', '29.5.2', 'docker'));
  // Not installed by setup.sh, because it would open this machine to logins.
  if (!existsSync('/usr/sbin/sshd')) skip('sshd is missing: install openssh-server');
  const key = join(folder, 'key');
  await one.shellOk(`mkdir -p /run/sshd; ssh-keygen -q -t ed25519 -N '' -f ${key}`);
  const options = [
    `HostKey=${key}`,
    `AuthorizedKeysFile=${key}.pub`,
    'StrictModes=no',
    'PermitRootLogin=yes',
  ];
  const server = one.spawn('/usr/sbin/sshd', [
    '-De',
    '-f',
    '/dev/null',
    ...options.map((option) => `-o${option}`),
  ]);
  await waitFor('the SSH server listens', () => server.output().includes('listening'));
  const trusting = '-oStrictHostKeyChecking=no -oUserKnownHostsFile=/dev/null';
  const ssh = `#!/bin/sh\nexec /usr/bin/ssh -i ${key} -oHostName=${one.address} ${trusting} "$@"`;
  writeFileSync(join(folder, 'ssh'), ssh, { mode: 0o755 });
  await two.ok('run', '-d', '--name', 'far', 'lab');
  const script = `${blockOf('docker-api', 'ssh://')}echo typed | docker --context cluster exec -i far cat`;
  const laptop = `unset DOCKER_HOST DOCKER_CONTEXT; export DOCKER_CONFIG=${folder} PATH=${folder}:${programs}:$PATH`;
  expect(await hosts[2]!.shellOk(`${laptop}\n${script}`)).toMatch(/ far\ntyped/);
  await two.ok('rm', '-f', 'far');
  await server.stop();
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
