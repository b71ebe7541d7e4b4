/**
 * Gives a released build a life: two hosts with volumes, snapshots, the trash, backups and projects, and two
 * backups that are still running. The upgrade test continues it, and test/formats/record-life.ts copies what
 * it has stored. So this file uses only commands that all released builds have, and no path of this machine.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import { OWN_SRV } from './applications.js';
import { type LocalRepository, addLocalRepository } from './backups.js';
import { openebsOk, tokenIn } from './cli.js';
import { installCompose } from './compose-project.js';
import { LONG_WAIT_MS, waitFor } from './exec.js';
import { closeAll } from './forming.js';
import { type LabHost, startLabHost } from './lab.js';
import { typeOk } from './new-user.js';
import { createVolume, inside, recordsOf, runOn, startIdle } from './product.js';
import { installFrom, registryOfCommit } from './released.js';

export interface LifeHosts {
  readonly one: LabHost;
  readonly two: LabHost;
}

export interface Life {
  /** The checksums of the files, by `VOLUME`, `VOLUME@SNAPSHOT`, `VOLUME backup`, and likewise for `shop`. */
  readonly contents: ReadonlyMap<string, string>;
  /** The ID of the image of `shop` in its snapshot `good`. */
  readonly goodImage: string;
  /** The IDs of the backups that `contents` describes. Schedules make later ones. */
  readonly backups: { readonly db: string; readonly shop: string };
  readonly repository: LocalRepository;
  /** One more host can join with it. */
  readonly joinToken: string;
  /** What the webhook has received. */
  notifications(): string;
}

export const SHOP = '/srv/shop';
/** The data of `shop` in its container: a directory, a local volume, and a directory that stays one. */
export const SHOP_PLACES = '/data /db /media';
/** The running backups wait for this file. */
const GATE = '/run/gate/open';

/** Starts two hosts with the plugin and the command of a released commit. */
export async function startLifeHosts(commit: string): Promise<LifeHosts> {
  const storage = await registryOfCommit(commit);
  const hosts: LabHost[] = [];
  try {
    for (const name of ['one', 'two']) hosts.push(await startLabHost({ name, bootScript: OWN_SRV }));
    await Promise.all(
      hosts.map(async (host) => {
        await installFrom(host, storage, `NODE_ID=${host.name} CLUSTER_API=on`);
        await installCompose(host, '5.5.1');
      }),
    );
    return { one: hosts[0]!, two: hosts[1]! };
  } catch (reason) {
    await closeAll(hosts);
    throw reason;
  }
}

export async function formCluster({ one, two }: LifeHosts): Promise<void> {
  const invitation = await openebsOk(one, `cluster init --advertise ${one.address}`);
  await typeOk(two, 'docker openebs cluster join -', `${tokenIn(invitation)}\n`);
}

/** A script that lists each file below these directories with its checksum, owner and mode. */
export function listFiles(directories: string): string {
  return `find ${directories} -type f -exec sha256sum {} + -exec stat -c '%n %u:%g %a' {} + | sort`;
}

/** A script that gives these directories new content: a changed file, a new one, and a sparse one. */
export function changeFiles(directories: string): string {
  return `for place in ${directories}; do
      mkdir -p $place/folder
      head -c 100000 /dev/urandom >$place/folder/changed
      date >$place/new-$(date +%s%N)
      truncate -s 3M $place/sparse; date >>$place/sparse
      chown 1234:1234 $place/folder/changed; chmod 640 $place/folder/changed
    done`;
}

const changeAndList = (directories: string) => `${changeFiles(directories)}\n${listFiles(directories)}`;

/** Runs a script in the directory of `shop`, and returns all that it has printed. */
export function inShop(host: LabHost, script: string): Promise<string> {
  return typeOk(host, `cd ${SHOP}\n${script}`);
}

/** Lives on hosts that have formed their cluster. */
export async function live(hosts: LifeHosts): Promise<Life> {
  const { one, two } = hosts;
  const contents = new Map<string, string>();
  const notifications = await addWebhook(one);
  await openebsOk(one, 'host label two zone=b');
  await typeOk(one, 'docker openebs cluster token ls -q | xargs -r docker openebs cluster token rm');
  const joinToken = tokenIn(await openebsOk(one, 'cluster token create --ttl 7d'));
  await createVolumes(hosts, contents);
  await startFailoverProject(two);
  const repository = await addLocalRepository(one);
  await backUpVolume(one, contents);
  const db = await newestBackup(repository, 'db');
  await protectShop(one, contents);
  const shop = await newestBackup(repository, 'project-shop');
  const goodImage = await updateShop(one, contents);
  await openebsOk(one, 'placement default strategy=spread');
  await openebsOk(one, 'backup default backup=daily:7,weekly:4');
  await untilStandby(two);
  await untilNoOperation(one);
  await startHeldBackups(one, contents);
  await openebsOk(one, 'cluster state-backup');
  return { contents, goodImage, backups: { db, shop }, repository, joinToken, notifications };
}

async function addWebhook(host: LabHost): Promise<() => string> {
  const program = `require('node:http')
    .createServer((call, answer) => call.on('end', () => answer.end()).pipe(process.stdout, { end: false }))
    .listen(8099, '${host.address}', () => console.log('listening'))`;
  const server = host.spawn(process.execPath, ['--input-type=commonjs', '-e', program]);
  await waitFor('the webhook listens', () => server.output().includes('listening'));
  await typeOk(host, 'docker openebs notify add webhook', `http://${host.address}:8099/hook\n`);
  return () => server.output();
}

async function createVolumes({ one, two }: LifeHosts, contents: Map<string, string>): Promise<void> {
  const small = { size: '100M', backup: 'none' };
  const change = async (volume: string, as = volume) => {
    contents.set(as, await runOn(one, volume, changeAndList('/data')));
  };
  await openebsOk(one, 'pool create fast --size 2G');
  await createVolume(one, 'db', small);
  await createVolume(one, 'sheets', { size: '400M', backup: 'none', fs: 'xfs', pool: 'fast' });
  await createVolume(one, 'gone', small);
  for (const volume of ['db', 'sheets', 'gone']) {
    await change(volume, `${volume}@early`);
    await openebsOk(one, `snapshot create ${volume} early`);
    await change(volume);
  }
  await one.ok('volume', 'rm', 'gone');
  await openebsOk(one, 'volume resize db 200M');
  await openebsOk(one, 'volume update sheets -o snapshots=hourly:24,daily:7');

  await one.ok('volume', 'create', '-d', 'openebs', '-o', 'from=db@early', '-o', 'backup=none', 'clone');
  await change('clone');
  await openebsOk(one, 'snapshot create clone kept');
  await runOn(one, 'clone', changeFiles('/data'));
  await openebsOk(one, 'snapshot rollback clone --at kept --yes');

  await one.shellOk(changeFiles('/srv/uploads'));
  await openebsOk(one, 'volume import moved --from /srv/uploads -o backup=none');
  await change('moved');
  await openebsOk(one, 'volume move moved two');

  await createVolume(one, 'near', small);
  await createVolume(two, 'far', small);
}

async function backUpVolume(host: LabHost, contents: Map<string, string>): Promise<void> {
  await openebsOk(host, 'backup create db --yes');
  await openebsOk(host, 'backup verify db');
  await openebsOk(host, 'backup restore db --as restored');
  for (const name of ['db backup', 'restored']) contents.set(name, contents.get('db')!);
  contents.set('db', await runOn(host, 'db', changeAndList('/data')));
}

async function newestBackup(repository: LocalRepository, name: string): Promise<string> {
  const listed = await repository.run(`restic snapshots --json --host ${name}`);
  return (JSON.parse(listed) as { id: string }[]).at(-1)!.id.slice(0, 8);
}

function writeProject(host: LabHost, name: string, files: Readonly<Record<string, string>>): void {
  const directory = join(host.lib, 'srv', name);
  mkdirSync(directory, { recursive: true });
  for (const [file, text] of Object.entries(files)) writeFileSync(join(directory, file), text);
}

const SHOP_FILE = `services:
  app:
    image: shop:\${TAG}
    container_name: shop
    restart: unless-stopped
    ports: ['8080:80']
    labels: { SERVICE_NAME: shop }
    volumes: ['./data:/data', 'db:/db', './media:/media', './app.conf:/etc/app.conf:ro']
volumes:
  db: {}
`;

const changeShop = (host: LabHost) => inside(host, 'shop', changeAndList(SHOP_PLACES));

/** Protects a project of plain Docker, undoes a change, and backs it up. */
async function protectShop(host: LabHost, contents: Map<string, string>): Promise<void> {
  writeProject(host, 'shop', { 'compose.yaml': SHOP_FILE, '.env': 'TAG=1\n', 'app.conf': 'colour=blue\n' });
  await inShop(
    host,
    `docker create --name base lab
    for tag in 1 2; do docker commit --change "ENV VERSION=$tag" base shop:$tag; done
    docker rm base
    docker compose up -d`,
  );
  await changeShop(host);
  await openebsOk(host, 'project protect shop --convert ./data --keep ./media --yes');
  await untilNoOperation(host);
  await openebsOk(host, 'snapshot create --project shop first --yes');
  await changeShop(host);
  await openebsOk(host, 'snapshot rollback --project shop --at first --yes');
  contents.set('shop backup', await changeShop(host));
  await openebsOk(host, 'backup create --project shop --yes');
}

/** Takes the snapshot `good`, and updates the project. Returns the ID of the former image. */
async function updateShop(host: LabHost, contents: Map<string, string>): Promise<string> {
  contents.set('shop@good', await changeShop(host));
  await openebsOk(host, 'snapshot create --project shop good --yes');
  const goodImage = await host.ok('inspect', '--format', '{{.Image}}', 'shop');
  await inShop(host, 'echo TAG=2 >.env; docker compose up -d');
  contents.set('shop', await changeShop(host));
  return goodImage;
}

const CLOCK_FILE = `services:
  tick:
    image: lab
    restart: always
    labels: { openebs.failover: 'true' }
`;

async function startFailoverProject(host: LabHost): Promise<void> {
  writeProject(host, 'clock', { 'compose.yaml': CLOCK_FILE });
  await typeOk(host, 'cd /srv/clock; docker compose up -d');
}

export async function untilStandby(host: LabHost): Promise<void> {
  const hasStandby = async () => {
    const [record] = await recordsOf(host, '/openebs/failovers/clock');
    expect(record?.value).toMatchObject({ standby: 'one', version: expect.any(String) as unknown });
    return true;
  };
  await waitFor('the project clock has a standby', hasStandby, { everyMs: 1000 });
}

export async function untilNoOperation(host: LabHost): Promise<void> {
  const hasNone = async () => {
    expect(await recordsOf(host, '/openebs/operations/unfinished/')).toEqual([]);
    return true;
  };
  await waitFor('no operation runs', hasNone, { timeoutMs: LONG_WAIT_MS, everyMs: 1000 });
}

/**
 * Starts two backups that wait for `openGate`. The scheduled one of `ledger` waits for its hook. That of
 * `queue` has stopped the container `quick`, and waits until `slow` has stopped too.
 */
async function startHeldBackups(host: LabHost, contents: Map<string, string>): Promise<void> {
  for (const name of ['ledger', 'queue']) {
    await createVolume(host, name, { size: '100M', backup: 'none', host: 'one' });
    contents.set(name, await runOn(host, name, changeAndList('/data')));
  }
  const gate = ['-v', '/run/gate:/run/gate'];
  const wait = (name: string) => `touch /run/gate/${name}; until test -e ${GATE}; do sleep 1; done`;
  const stops = ['--label', 'docker-volume-backup.stop-during-backup=true'];
  const hook = ['--label', `docker-volume-backup.archive-pre=${wait('ledger')}`];
  await startIdle(host, 'ledger', 'ledger', ...gate, ...hook);
  await startIdle(host, 'quick', 'queue', ...stops);
  await host.ok(
    ...['run', '-d', '--name', 'slow', '--network', 'none', '--stop-timeout', '3600', '-v', 'queue:/data'],
    ...[...gate, ...stops, 'lab', 'sh', '-c', `trap '${wait('queue')}; exit' TERM; sleep 1000000 & wait`],
  );
  await openebsOk(host, 'volume update ledger -o backup=daily:7');
  host.spawn('docker', ['--config', '/run/docker-config', 'openebs', 'backup', 'create', 'queue', '--yes']);
  const areHeld = async () => (await host.shellOk('ls /run/gate')) === 'ledger\nqueue';
  await waitFor('both backups wait', areHeld, { timeoutMs: LONG_WAIT_MS, everyMs: 1000 });
}

/** Lets the running backups continue. */
export async function openGate(host: LabHost): Promise<void> {
  await host.shellOk(`touch ${GATE}`);
}
