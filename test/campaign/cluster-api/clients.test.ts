/**
 * Clients of the Docker API of the cluster: large transfers, Compose, builds and terminals, with containers
 * on another host.
 */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { onCluster, onClusterOk, startApiHosts } from '../../support/cluster-api.js';
import { closeAll } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';

const folder = mkdtempSync(join(tmpdir(), 'clients-'));
let hosts: LabHost[];
let one: LabHost;
let two: LabHost;

const docker = (script: string, timeoutMs = 180_000) =>
  onClusterOk(one, `cd ${folder}\n${script}`, { timeoutMs });

beforeAll(async () => {
  hosts = await startApiHosts();
  [one, two] = hosts as [LabHost, LabHost];
  await docker('docker run -d --name far --label openebs.node=two lab');
});

afterAll(async () => {
  await closeAll(hosts);
  rmSync(folder, { recursive: true });
});

it('200 short containers all end with their output', async () => {
  const run = 'docker run --rm --network none --label openebs.node=$1 lab echo said';
  const script = `run() { for i in $(seq 50); do ${run}; done; }
    { run one & run two & run three & run two & wait; } 2>&1 | sort | uniq -c`;
  expect(await docker(script, 900_000)).toBe('200 said');
});

it('large files and outputs arrive complete in both directions', async () => {
  const sums = await docker(`
    head -c 200000000 /dev/urandom > big
    sha256sum < big
    docker cp big far:/big
    docker exec far sha256sum < /dev/null /big | sed 's/big//; s/.$/-/'
    docker exec far cat /big | sha256sum
    docker exec -i far sha256sum < big
    docker run -i --rm --label openebs.node=two lab sha256sum < big
    docker cp far:/big - | tar -xO | sha256sum
    rm big`);
  expect(new Set(sums.split('\n')).size, sums).toBe(1);
});

it('a terminal gets its size, and its exit code arrives', async () => {
  // `script` gives the command a terminal.
  const program = `stty rows 33 cols 99; docker exec -it far sh -c "sleep 8; exit 7"`;
  const ended = onCluster(one, `script -qec '${program}' /dev/null < /dev/null`);
  const size = 'for fd in /proc/[0-9]*/fd/0; do stty -F $fd size 2>/dev/null || true; done';
  await expect.poll(() => two.shellOk(size)).toContain('33 99');
  expect((await ended).code).toBe(7);
});

it('Compose starts, changes, uses and removes a project on another host', async () => {
  const labels = { 'openebs.node': 'two' };
  const write = (command: string) => {
    const web = { image: 'lab', command, labels, ports: ['8088:80'], volumes: ['data:/data'] };
    const file = { version: '3.7', services: { web, db: { image: 'lab', labels } }, volumes: { data: {} } };
    writeFileSync(join(folder, 'docker-compose.yml'), JSON.stringify(file));
  };
  write('sh -c "echo first; sleep 1000"');
  await docker('compose -p shop up -d');
  write('sh -c "echo second; sleep 1000"');
  await docker('compose -p shop up -d -t 0');
  expect(await docker('compose -p shop logs web')).toMatch(/second/);
  expect(await docker('compose -p shop exec -T web sh -c "echo kept > /data/file; cat /data/file"')).toBe(
    'kept',
  );
  expect(await docker('compose -p shop run --rm -T db echo once')).toMatch(/once/);
  expect(await two.ok('ps', '-q', '--filter', 'label=com.docker.compose.project=shop')).toMatch(/^\w+\n\w+$/);
  await docker('compose -p shop down -v -t 0');
  for (const host of hosts) expect(await host.ok('volume', 'ls', '-q')).not.toContain('shop');
});

it('an image that BuildKit has built runs on another host', async ({ skip }) => {
  const { code } = await one.shell('docker buildx version');
  skip(code !== 0, 'the lab host has no buildx: the part new-engine has it');
  mkdirSync(join(folder, 'context'));
  writeFileSync(
    join(folder, 'context/Dockerfile'),
    'FROM lab\nRUN echo built > /word\nCMD ["cat", "/word"]\n',
  );
  await docker('docker build -t built context');
  expect(await docker('docker run --rm --label openebs.node=two built')).toBe('built');
});
