/**
 * Plants a marker in each variable, label, command and URL of a project, uses each feature with default
 * settings, and searches for the marker in all that leaves the host. `home` runs the project. `spare` gets it
 * by a move or a failover, so its files may have the marker. `other` never runs it.
 */
import { afterAll, beforeAll, describe, expect } from 'vitest';
import { z } from 'zod';
import { addRepository, type BackupServer, startRestServer } from '../../support/backup-servers.js';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { askEtcd, closeAll, initCluster, joinCluster, waitForVoters } from '../../support/forming.js';
import type { LabHost, LabProcess } from '../../support/lab.js';
import { MARKED_LABELS, MARKED_VARIABLES, MARKER } from '../../support/marker.js';
import { askAdmin, createVolume, inside, runOn, startProductHost } from '../../support/product.js';
import { createSequence } from '../../support/sequence.js';

/** In the URLs of the repository and the webhook. All hosts need these, so their own records have it. */
const URL_MARKER = 'ur1m4rk9z';
const RECORDS_WITH_URL = /^\/openebs\/(notifications|repositories)\//;

const WEBHOOK = `
  require('node:http').createServer(async (request, response) => {
    console.log('message', await require('node:stream/consumers').text(request));
    response.end();
  }).listen(8099, () => console.log('listening'));`;

/** Lab hosts share the /srv of this machine. */
const OWN_SRV = 'mkdir -p /var/lib/srv; mount --bind /var/lib/srv /srv';
const DIRECTORY = '/srv/shop';
const ALL_KEYS = { key: 'AA==', range_end: 'AA==' };
const SLEEP = ['sh', '-c', `trap exit TERM; sleep 9999 & wait; : ${MARKER}`];

let home: LabHost;
let spare: LabHost;
let other: LabHost;
const hosts: LabHost[] = [];
let server: BackupServer;
let webhook: LabProcess;
/** Prints each value that etcd has ever had, also one that lasts for a moment. */
let history: LabProcess;

function inShop(script: string): Promise<string> {
  const start = `exec 2>&1; export DOCKER_CONFIG=/run/docker-config; cd ${DIRECTORY}`;
  return home.shellOk(`${start}\n${script}`, { timeoutMs: LONG_WAIT_MS });
}

function write(file: string, content: string | object): Promise<string> {
  const input = typeof content === 'string' ? content : JSON.stringify(content);
  return home.shellOk(`cat >${DIRECTORY}/${file}`, { input });
}

function composeFile(version: number): object {
  const labels = { ...MARKED_LABELS, version: `${MARKER}-${String(version)}` };
  const ofVolume = { DB_PASS: MARKER };
  return {
    services: {
      app: {
        image: 'marked',
        command: SLEEP,
        healthcheck: { test: ['CMD-SHELL', `echo ${MARKER}`], interval: '2s' },
        environment: {
          ...MARKED_VARIABLES,
          SERVICE_OF_DOT_ENV: '${KEY}',
          SERVICE_OF_SHELL: `\${UNSET:-${MARKER}}`,
        },
        env_file: ['app.env'],
        labels,
        logging: { driver: 'json-file', options: { tag: MARKER } },
        ports: ['80'],
        secrets: ['key'],
        volumes: ['db:/db', 'files:/files', './uploads:/uploads'],
        restart: 'always',
      },
      tools: { profiles: ['tools'], build: `https://bob:${MARKER}@git.example/tools.git#\${BRANCH}` },
    },
    secrets: { key: { file: './key.txt' } },
    networks: { default: { labels: ofVolume } },
    volumes: {
      db: { driver: 'openebs', driver_opts: { size: '128M' }, labels: ofVolume },
      files: { labels: ofVolume },
    },
  };
}

const entriesShape = z.array(z.object({ key: z.string(), value: z.string().default('') }));
const decoded = (base64: string) => Buffer.from(base64, 'base64').toString();

/** Returns `KEY VALUE` for all that etcd has and had. */
async function allOfEtcd(): Promise<string[]> {
  const now = z.object({ kvs: entriesShape }).parse(JSON.parse(await askEtcd(other, 'kv/range', ALL_KEYS)));
  const written = history.output().matchAll(/"kv":(\{[^}]*\})/g);
  const former = entriesShape.parse(Array.from(written, ([, json = '']) => JSON.parse(json) as unknown));
  return [...former, ...now.kvs].map(({ key, value }) => `${decoded(key)} ${decoded(value)}`);
}

const linesWith = (marker: string, lines: readonly string[]) => [
  ...new Set(lines.filter((line) => line.includes(marker))),
];

async function expectNoMarker(running: readonly LabHost[] = hosts): Promise<void> {
  const etcd = await allOfEtcd();
  // Docker's own lines in its log quote the commands that it cannot start.
  const logs = hosts.flatMap((host) => linesWith(' plugin=', host.log().split('\n')));
  const metrics = await Promise.all(running.map((host) => askAdmin(host, '/metrics')));
  const seenByOther = [await openebs(other, 'status --verbose'), await openebs(other, 'operation ls')];
  const outside = [...logs, ...metrics, webhook.output(), ...seenByOther.map(({ stdout }) => stdout)].flatMap(
    (text) => text.split('\n'),
  );
  expect(logs).toContainEqual(expect.stringContaining('initial registration complete'));
  expect.soft(linesWith(MARKER, [...etcd, ...outside, ...other.log().split('\n')])).toEqual([]);
  const otherRecords = etcd.filter((entry) => !RECORDS_WITH_URL.test(entry));
  expect.soft(linesWith(URL_MARKER, [...otherRecords, ...outside])).toEqual([]);
  expect.soft(await filesWithMarker(other)).toBe('');
}

/** Among them are etcd's database and its log, the cache of records, and the state backups. */
async function filesWithMarker(host: LabHost): Promise<string> {
  const search = `find /var/lib/openebs /run/openebs -xdev -type f -size -100M -exec grep -ls ${MARKER} {} +`;
  return (await host.shell(search, { timeoutMs: LONG_WAIT_MS })).stdout;
}

const keyOnSpare = (container: string) => inside(spare, container, 'echo $SERVICE_ROLE_KEY');

const untilInEtcd = (pattern: RegExp) =>
  waitFor(`etcd has ${String(pattern)}`, async () => (await allOfEtcd()).some((one) => pattern.test(one)), {
    everyMs: 2000,
  });

const untilNotified = (pattern: RegExp) =>
  waitFor(`the webhook has got ${String(pattern)}`, () => pattern.test(webhook.output()), {
    timeoutMs: LONG_WAIT_MS,
  });

describe.skipIf(whyNoConda !== null)(`a marker in a project ${whyNoConda ?? ''}`, () => {
  const step = createSequence();

  beforeAll(async () => {
    for (const name of ['other', 'home', 'spare']) {
      // A move and a failover need that setting.
      const settings = name === 'other' ? {} : { CLUSTER_API: 'on' };
      hosts.push(await startProductHost({ name, bootScript: `${withCli()}\n${OWN_SRV}` }, settings));
    }
    [other, home, spare] = hosts as [LabHost, LabHost, LabHost];
    const token = await initCluster(other);
    for (const host of [home, spare]) await joinCluster(host, token);
    await waitForVoters(other, 3);
    const watch = JSON.stringify({ create_request: { ...ALL_KEYS, start_revision: 1 } });
    history = other.spawn('sh', [
      '-c',
      `cd /var/lib/openebs/certificates
      exec curl -sSN --cacert ca.crt --cert client.crt --key client.key -d '${watch}' https://127.0.0.1:23790/v3/watch`,
    ]);
    webhook = spare.spawn(process.execPath, ['-e', WEBHOOK]);
    server = await startRestServer(spare);
    await installCompose(home, '5.5.1');
    await home.shellOk(`mkdir ${DIRECTORY}`);
  }, 900_000);

  afterAll(() => closeAll(hosts));

  step('stays on its host when the project starts', async () => {
    const url = `http://bob:${URL_MARKER}@${spare.address}:8099/${URL_MARKER}`;
    expect(await openebs(home, 'notify add webhook', url)).toMatchObject({ code: 0 });
    await addRepository(home, 'main', { ...server, url: `${server.url}/${URL_MARKER}` });
    const changes = ['ENV SERVICE_OF_IMAGE', 'LABEL SERVICE_LABEL_OF_IMAGE', 'LABEL maintainer'];
    await home.ok('create', '--name', 'base', 'lab');
    await home.ok(
      'commit',
      '-m',
      MARKER,
      ...changes.flatMap((one) => ['-c', `${one}=${MARKER}`]),
      'base',
      'marked',
    );
    await home.ok('rm', 'base');
    await write('compose.yml', composeFile(1));
    await write('.env', `KEY=${MARKER}\n`);
    await write('app.env', `SERVICE_OF_ENV_FILE=${MARKER}\n`);
    await write('key.txt', MARKER);
    await inShop(`mkdir uploads; head -c 3000000 /dev/urandom >uploads/picture
      docker compose up -d --wait
      docker compose exec -T app echo ${MARKER}
      docker compose run --rm -T -e SERVICE_OF_RUN=${MARKER} app echo ${MARKER}`);
    await untilInEtcd(/^\/openebs\/services\/marked\//);
    await untilInEtcd(/^\/openebs\/events\/.*"DB_PASS"/);
    await expectNoMarker();
  });

  step('stays there when the project is protected, updated and rolled back', async () => {
    await inShop('docker openebs project protect shop --yes');
    await write('compose.yml', composeFile(2));
    await inShop('docker compose up -d --wait');
    await inShop('docker openebs snapshot create --project shop good');
    await write('compose.yml', composeFile(3));
    await inShop('docker compose up -d --wait');
    await inShop('docker openebs snapshot rollback --project shop --at good --yes');
    await expectNoMarker();
    // The search finds the marker where it belongs.
    expect(await filesWithMarker(home)).toContain('/var/lib/openebs/projects/shop/');
  });

  step('stays there and in the repository through a backup, a rehearsal and restores', async () => {
    await inShop(`docker openebs backup create --project shop
      docker openebs backup verify --project shop --yes
      docker openebs backup restore shop_db --as copy`);
    expect(await home.ok('volume', 'inspect', '--format', '{{.Labels.DB_PASS}}', 'copy')).toBe(MARKER);
    await inShop(`docker compose down -v
      docker openebs backup restore --project shop --yes
      docker compose up -d --wait`);
    await expectNoMarker();
  });

  step('stays there when commands, options, files and the repository fail', async () => {
    await home.ok('volume', 'create', '--label', `DB_PASS=${MARKER}`, 'jobs');
    await openebsOk(home, 'volume import jobs');
    await openebsOk(home, 'snapshot create jobs empty');
    await runOn(
      home,
      'jobs',
      `printf '#!/bin/sh\\nexec sleep 9999' >/data/${MARKER}; chmod +x /data/${MARKER}`,
    );
    const failingDump = `docker-volume-backup.archive-pre=false ${MARKER}`;
    const job = ['--name', 'job', '--stop-timeout', '0', '-v', 'jobs:/data', '-l', failingDump];
    await home.ok('run', '-d', ...job, '--entrypoint', `/data/${MARKER}`, 'lab');
    expect((await openebs(home, 'backup create jobs')).stderr).toContain('exit code 1');
    const rollback = await openebs(home, 'snapshot rollback jobs --at empty --restart --yes');
    expect(rollback.stderr).toMatch(/container job does not run.*no such file/);
    expect(await home.ok('inspect', '--format', '{{.State.Error}}', 'job')).toContain(MARKER);
    await home.ok('rm', 'job');

    const ofShare = await home.docker(
      'volume',
      'create',
      '-d',
      'openebs',
      '-o',
      `o=password=${MARKER}`,
      'nas',
    );
    expect(ofShare.stderr).toContain('no option "o"');

    await write('compose.yml', `services: {app: [*${MARKER}, "${MARKER}\n\t${MARKER}: :`);
    await write('.env', `${MARKER} "${MARKER}\nKEY='${MARKER}`);
    await inShop(
      'docker openebs snapshot create --project shop broken || true; docker openebs project inspect shop',
    );
    await write('compose.yml', composeFile(2));
    await write('.env', `KEY=${MARKER}\n`);

    await server.stop();
    expect((await openebs(home, 'backup create shop_db')).stderr).toContain('unreachable');
    await untilNotified(/unreachable/);
    await server.start();
    await expectNoMarker();
  });

  step('stays there when the protection ends, and reaches only the target of a move', async () => {
    await inShop(`docker openebs project unprotect shop --yes
      docker openebs project protect shop --yes
      docker openebs project prune shop --yes
      docker openebs project move shop spare`);
    expect(await keyOnSpare('shop-app-1')).toBe(MARKER);
    await expectNoMarker();
  });

  step('reaches only the standby in a failover', async () => {
    await createVolume(other, 'posts', { size: '64M' });
    const marked = [
      ...Object.entries(MARKED_VARIABLES).flatMap((pair) => ['-e', pair.join('=')]),
      ...Object.entries(MARKED_LABELS).flatMap((pair) => ['-l', pair.join('=')]),
    ];
    const blog = ['--name', 'blog', '--restart', 'always', '-p', '8080:80', '-v', 'posts:/data'];
    await home.ok('run', '-d', ...blog, '-l', 'openebs.failover=true', ...marked, 'marked', ...SLEEP);
    await untilInEtcd(/^\/openebs\/failovers\/container.blog .*"version":"/);
    await expectNoMarker();
    await home.powerOff();
    const read = () => keyOnSpare('blog');
    expect(await waitFor('blog runs', read, { timeoutMs: LONG_WAIT_MS, ignoreErrors: true })).toBe(MARKER);
    await untilNotified(/blog/);
    await openebsOk(other, 'cluster state-backup');
    await expectNoMarker([other, spare]);

    // The history is complete, from the first write to this one.
    await openebsOk(other, 'placement default strategy=spread');
    await waitFor('the watch has the last write', () =>
      history.output().includes(btoa('/openebs/placement')),
    );
    expect(history.output()).not.toContain('compact_revision');
  });
});
