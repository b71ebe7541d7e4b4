/** Snapshots and rollbacks of Compose projects, with each generation of Compose. */
import { existsSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest';
import type { ProjectSnapshotView } from '../../../src/services/projects/project-requests.js';
import { cliFolder, rowsIn, withCli } from '../../support/cli.js';
import { ComposeProject, installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { arm, disarm, killAt, startCrashHost } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { updatesOf } from '../../support/updates.js';

let host: LabHost;
let shop: ComposeProject;

beforeAll(async () => {
  host = await startCrashHost({ bootScript: withCli() });
});
afterAll(() => host.close());
afterEach(async () => {
  await shop.run(`
    docker ps -aq --filter label=com.docker.compose.project=shop | xargs -r docker rm -fv
    docker openebs snapshot ls -p shop -q 2>/dev/null | xargs -r docker openebs snapshot rm -p shop
    docker volume ls -q --filter label=com.docker.compose.project=shop | xargs -r docker volume rm
    docker network prune -f; rm -f ${cliFolder}/docker-compose`);
});

const volume = { driver: 'openebs:latest', driver_opts: { size: '64M' } };

/** Many of the settings that an inspection shows in another form than a request takes. */
function composeFile(more: { readonly added?: object } = {}, hasSecret = false): object {
  const db = {
    image: 'shop-db',
    env_file: ['db.env'],
    environment: { WORD: '${WORD}', SHELL_WORD: '${SHELL_WORD:-}', DOLLAR: 'a$$b' },
    volumes: ['data:/data', '/anonymous', './conf:/conf:ro'],
    networks: { default: { aliases: ['database'] }, back: { ipv4_address: '10.99.0.5' } },
    healthcheck: { test: 'true', interval: '1s' },
    restart: 'unless-stopped',
    tmpfs: ['/scratch'],
  };
  const web = {
    image: 'shop-db',
    depends_on: { db: { condition: 'service_healthy' } },
    hostname: 'front',
    restart: 'always',
    ports: ['8080:80'],
    volumes: [{ type: 'volume', source: 'files', target: '/files' }, './.env:/settings:ro'],
    environment: { WORD: '${WORD}' },
  };
  const mail = { image: 'lab' };
  // Compose 1 does not know secrets from variables.
  const secrets = hasSecret ? { word: { environment: 'WORD' } } : undefined;
  return {
    services: { db: { ...db, secrets: secrets && [{ source: 'word', uid: '1234' }] }, web, mail, ...more },
    secrets,
    volumes: { data: volume, files: volume },
    networks: { back: { ipam: { config: [{ subnet: '10.99.0.0/24' }] } } },
  };
}

async function openShop(name: string, file: object): Promise<void> {
  shop = new ComposeProject(host, name);
  shop.write('docker-compose.yml', file);
  shop.write('.env', 'WORD=old\n');
  shop.write('db.env', 'PASSWORD=top-secret\n');
  await shop.run('mkdir conf; chown 1234:1234 .env; docker tag lab shop-db');
}

/** Moves the tag to a new image, as a pull does. */
const pull = () => shop.run('id=$(docker create lab); docker commit $id shop-db; docker rm $id');
const inService = (service: string, script: string) =>
  shop.run(
    `docker exec $(docker ps -q --filter label=com.docker.compose.service=${service}) sh -ec '${script}'`,
  );
const writeData = async (word: string) => {
  await inService('db', `echo ${word} > /data/word`);
  await inService('web', `echo ${word} > /files/word`);
};
const readData = async () =>
  `${await inService('db', 'cat /data/word')} ${await inService('web', 'cat /files/word')}`;
const snapshots = async () =>
  rowsIn<ProjectSnapshotView>(await shop.run('docker openebs snapshot ls -p shop --format json'));

interface Inspected {
  readonly Id: string;
  readonly Name: string;
  readonly Image: string;
  readonly State: { readonly Running: boolean };
  readonly Config: object;
  readonly HostConfig: object;
  readonly Mounts: readonly { Destination: string; Name?: string; RW: boolean }[];
  readonly NetworkSettings: { Networks: Record<string, { Aliases: string[] | null; IPAMConfig: unknown }> };
}

/**
 * What `docker inspect` shows, without the IDs of containers, and without differences between null and an
 * empty list.
 */
async function inspectAll(): Promise<unknown> {
  const all = JSON.parse(await host.ok('inspect', ...(await shop.containers()).split('\n'))) as Inspected[];
  const described = all.map(({ Id, Name, Image, State, Config, HostConfig, Mounts, NetworkSettings }) => {
    const mounts = Mounts.map((one) => [one.Destination, one.Name, one.RW].join(' ')).toSorted();
    const networks = Object.entries(NetworkSettings.Networks).map(([name, { Aliases, IPAMConfig }]) => {
      return { name, IPAMConfig, aliases: Aliases?.filter((alias) => alias !== Id.slice(0, 12)).toSorted() };
    });
    const rest = {
      Image,
      isRunning: State.Running,
      Config,
      HostConfig: { ...HostConfig, Mounts: null },
      mounts,
      networks,
    };
    const text = JSON.stringify(rest).replaceAll(Id.slice(0, 12), 'ID').replaceAll('[]', 'null');
    return [Name, JSON.parse(text) as unknown] as const;
  });
  return Object.fromEntries(described);
}

it.for(['1', '2.40.1', '5.5.1'])(
  'restores a project of Compose %s exactly, also after down -v',
  async (version, { skip }) => {
    const compose = `SHELL_WORD=typed ${version === '1' ? 'docker-compose' : 'docker compose'}`;
    await openShop(`manual-${version}`, composeFile());
    if (version !== '1' && whyNoConda !== null) skip(whyNoConda);
    if (version !== '1') await installCompose(host, version);
    await pull();
    await shop.run(`${compose} up -d; ${compose} stop mail`);
    await writeData('old');
    const before = await inspectAll();
    const said = await shop.run('docker openebs snapshot create -p shop good --yes');
    expect(said).toContain('not kept: the anonymous volume of db:/anonymous');
    // The variable of the shell is in no file.
    if (version !== '1')
      expect(said.match(/(?<=do not describe the containers of service )\w+/g)).toEqual(['db']);

    await pull();
    shop.write('.env', 'WORD=new\n');
    shop.write('docker-compose.override.yml', {
      services: { added: { image: 'lab', networks: ['new'] } },
      networks: { new: {} },
    });
    await shop.run(`${compose} up -d; docker image prune -f`);
    await writeData('new');
    const after = await inspectAll();

    await shop.run('mv conf moved');
    expect((await shop.try('docker openebs snapshot rollback -p shop --yes')).stdout).toContain(
      '/conf, which no longer exists',
    );
    await shop.run('mv moved conf');

    const [, undo = ''] =
      /to return to it: (.*)/.exec(await shop.run('docker openebs snapshot rollback -p shop --yes')) ?? [];
    expect(await inspectAll()).toEqual(before);
    expect(await readData()).toBe('old old');
    expect(shop.read('.env')).toBe('WORD=old\n');
    expect(await inService('web', 'cat /settings')).toBe('WORD=old');
    expect(statSync(join(shop.directory, '.env')).uid).toBe(1234);
    expect(existsSync(join(shop.directory, 'docker-compose.override.yml'))).toBe(false);
    expect(await host.ok('network', 'ls')).not.toContain('shop_new');
    const containers = await shop.containers();
    await shop.run(`${compose} up -d`);
    expect(await shop.containers()).toBe(containers);

    await shop.run(`${undo} --yes`);
    expect(await inspectAll()).toEqual(after);
    expect(await readData()).toBe('new new');
    expect(shop.read('.env')).toBe('WORD=new\n');

    await shop.run(`${compose} down -v`);
    rmSync(join(shop.directory, 'docker-compose.yml'));
    await shop.run('docker openebs snapshot rollback -p shop --at good --yes');
    expect(await inspectAll()).toEqual(before);
    expect(await readData()).toBe('old old');
    const again = await shop.containers();
    expect(await shop.run(`${compose} up -d`)).not.toMatch(/warn|recreat/i);
    expect(await shop.containers()).toBe(again);
    expect(host.log()).not.toContain('top-secret');
  },
);

it.for(['2.40.1', '5.5.1'])(
  'each up of Compose %s that changes something gets a snapshot',
  async (version, { skip }) => {
    await openShop(`updates-${version}`, composeFile({}, true));
    if (whyNoConda !== null) skip(whyNoConda);
    await installCompose(host, version);
    const up = 'SHELL_WORD=typed docker compose up -d';
    await shop.run(
      `${up}; docker openebs project protect shop --yes -o backup=none --keep db:/anonymous --exclude SHELL_WORD -o updates=2; ${up}`,
    );
    expect(await updatesOf(host, 'shop')).toEqual([]);
    await writeData('old');
    const before = await inspectAll();

    shop.write('db.env', 'PASSWORD=other\n');
    await pull();
    shop.write('docker-compose.yml', composeFile({ added: { image: 'lab' } }, true));
    await shop.run(up);
    await writeData('new');
    expect(await updatesOf(host, 'shop')).toMatchObject([{ update: { isLate: false } }]);
    await shop.run('docker openebs snapshot rollback -p shop --yes');
    expect(await inspectAll()).toEqual(before);
    expect(await readData()).toBe('old old');
    expect(shop.read('db.env')).toBe('PASSWORD=top-secret\n');
    expect(await inService('db', 'cat /run/secrets/word; stat -c :%u /run/secrets/word')).toBe('old:1234');
    const containers = await shop.containers();
    await shop.run(up);
    expect(await shop.containers()).toBe(containers);

    await shop.run('docker compose down');
    shop.write('.env', 'WORD=third\n');
    await shop.run(up);
    await writeData('third');
    await shop.run('docker openebs snapshot rollback -p shop --yes');
    expect(await readData()).toBe('old old');
    expect(await inService('db', 'echo $WORD $(cat /run/secrets/word)')).toBe('old old');
    const kinds = (await snapshots()).map(({ kind }) => kind).filter((kind) => kind !== 'schedule');
    expect(kinds).toEqual(['manual', 'update', 'rollback', 'update', 'rollback']);
    await shop.run('docker openebs project unprotect shop --yes');
  },
);

it('finishes a rollback after the plugin or the command was killed, or the engine has restarted', async () => {
  await openShop('killed', composeFile());
  await shop.run('docker-compose up -d');
  await writeData('old');
  const before = await inspectAll();
  await shop.run('docker openebs snapshot create -p shop good --yes');
  const update = async () => {
    shop.write('.env', 'WORD=new\n');
    await shop.run('docker-compose up -d');
    await writeData('new');
  };
  const rollBack = () => shop.run('docker openebs snapshot rollback -p shop --yes');

  for (const point of ['after child has begun', 'after a container was recreated'] as const) {
    await update();
    await killAt(host, point, rollBack);
    expect(await inspectAll()).toEqual(before);
    expect(await readData()).toBe('old old');
    expect(shop.read('.env')).toBe('WORD=old\n');
  }

  await update();
  const command = host.spawn(`${cliFolder}/docker-openebs`, ['project', 'rollback', 'shop', '--yes']);
  await waitFor('the rollback has begun', () => command.output().includes('is interrupted'));
  await command.stop();
  await rollBack();
  expect(await inspectAll()).toEqual(before);
  expect(await readData()).toBe('old old');
  expect(shop.read('.env')).toBe('WORD=old\n');

  await update();
  arm(host, { action: 'wait', point: 'before project rollback: restoring the containers' });
  const interrupted = rollBack();
  await waitFor('the volumes are rolled back', async () =>
    (await shop.run('docker openebs operation ls')).includes('restoring the containers'),
  );
  await host.stopEngine();
  await host.startEngine();
  expect(await shop.run('docker ps -q --filter label=com.docker.compose.project=shop')).toBe('');
  disarm(host);
  await interrupted;
  expect(await inspectAll()).toEqual(before);
  expect(await readData()).toBe('old old');
}, 900_000);

/** Returns the first command in the output that begins with these words, with the answer to its question. */
function advised(output: string, start: string): string {
  const [command] = new RegExp(`${start}[^"\\n]*`).exec(output) ?? [];
  expect(command, output).toBeDefined();
  return command?.includes('rollback') ? `${command} --yes` : (command ?? '');
}

async function openSmallShop(name: string): Promise<void> {
  const db = { image: 'shop-db', environment: { WORD: '${WORD}' }, volumes: ['data:/data'] };
  await openShop(name, { services: { db, mail: { image: 'lab' } }, volumes: { data: volume } });
  await pull();
  await shop.run('docker-compose up -d');
  await inService('db', 'echo old > /data/word');
}

it('sets a new volume aside, and each way back that it prints returns to the newer data', async () => {
  await openSmallShop('replaced');
  const word = () => inService('db', 'cat /data/word');
  await shop.run(
    'docker openebs snapshot create -p shop good --yes; docker-compose down -v; docker-compose up -d',
  );
  await inService('db', 'echo new > /data/word');
  const said = await shop.run('docker openebs snapshot rollback -p shop --yes');
  const aside = /it is now (\S+),/.exec(said)?.[1] ?? said;
  expect(await word()).toBe('old');
  expect(await shop.run(`docker run --rm -v ${aside}:/data lab cat /data/word`)).toBe('new');
  expect(await shop.run('docker volume ls -q --filter label=com.docker.compose.project=shop')).toBe(
    'shop_data',
  );
  await waitFor('each target has the new name of its volume', async () => {
    const labels = await shop.run(
      `docker ps -a --filter label=openebs.role=target --format '{{.Label "openebs.volume"}}'`,
    );
    expect(labels.split('\n').toSorted()).toEqual(['shop_data', aside]);
    return true;
  });
  await inService('db', 'echo later > /data/word');
  const back = await shop.run(advised(said, 'docker openebs snapshot rollback -p shop --at before'));
  expect(await word()).toBe('new');
  await shop.run(advised(back, 'docker openebs snapshot rollback -p shop --at before'));
  expect(await word()).toBe('later');

  await shop.run(
    'docker-compose down -v; docker volume create shop_data; docker run --rm -v shop_data:/d lab touch /d/local',
  );
  await shop.run('docker openebs snapshot rollback -p shop --yes');
  expect(await word()).toBe('old');
  await shop.run('docker volume rm $(docker volume ls -q | grep ^shop_data-)');
}, 900_000);

it('finishes a rollback without its command, and reports a snapshot that cannot be used', async () => {
  await openSmallShop('reported');
  // Otherwise `status` reports that an empty volume has replaced that of an earlier test.
  await shop.run('docker openebs project accept shop --yes');
  const operations = () => shop.run('docker openebs operation ls');
  await shop.run('docker openebs snapshot create -p shop good --yes');
  shop.write('.env', 'WORD=new\n');
  await shop.run('docker-compose up -d');
  arm(host, { action: 'wait', point: 'before project rollback: stopping the containers' });
  const command = host.spawn(`${cliFolder}/docker-openebs`, ['project', 'rollback', 'shop', '--yes']);
  await waitFor('the rollback has begun', () => command.output().includes('is interrupted'));
  await command.stop();
  // The list also has the rollbacks of earlier tests.
  const [id] = /^\w+(?= +project rollback .* running)/m.exec(await operations()) ?? [];
  expect(id).toBeDefined();
  disarm(host);
  await waitFor('the rollback has ended', async () => {
    expect(await operations()).toMatch(new RegExp(`^${String(id)} .* succeeded`, 'm'));
    return true;
  });
  expect(shop.read('.env')).toBe('WORD=old\n');
  await inService('db', 'echo since > /data/word');
  expect((await shop.try('docker openebs status')).stdout).not.toContain('project shop');

  expect((await shop.try('docker openebs snapshot rm shop_data@good')).stdout).toContain(
    'a part of snapshot good',
  );
  const image = await shop.run('docker inspect --format {{.Id}} shop-db');
  await pull();
  await shop.run(`docker-compose up -d; docker rmi --force ${image}`);
  const listed = await shop.run('docker openebs snapshot ls -p shop');
  expect(listed).toMatch(/^good .* manual +no /m);
  expect((await shop.try('docker openebs status')).stdout).toMatch(/snapshot good, .* cannot be used/);
  await shop.run(advised(listed, 'docker openebs snapshot rollback'));
  expect(await inService('db', 'cat /data/word')).toBe('old');
}, 900_000);
