/** The real paths to which root has agreed. The project `wiki` has two directories and a certificate. */
import { afterEach, expect, it, vi } from 'vitest';
import { adminClientOf } from '../../../../src/admin/client.js';
import { type CommandContext, Failure } from '../../../../src/cli/command.js';
import { UntrustedLinkError } from '../../../../src/dataplane/user-files/open-path.js';
import { isLinkInBackup } from '../../../../src/services/projects/agreed-paths.js';
import { acceptChanges } from '../../../../src/services/projects/cli/accept.js';
import type { ProjectDeps } from '../../../../src/services/projects/deps.js';
import { acceptPaths as acceptInPlugin } from '../../../../src/services/projects/inspection.js';
import type { PathChange } from '../../../../src/services/projects/model/state.js';
import type { InspectOptions } from '../../../../src/services/projects/tracker.js';
import { addService, DIRECTORY, startWiki } from '../../../fakes/services/projects/protected-host.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

const DATA = `${DIRECTORY}/data`;
const ENV_FILE = `${DIRECTORY}/.env`;
const COMPOSE_FILE = `${DIRECTORY}/compose.yaml`;
const CERTIFICATE = '/etc/letsencrypt/live/wiki/cert.pem';

afterEach(() => {
  vi.restoreAllMocks();
});

async function start() {
  const host = await startWiki();
  const { disk, tracking } = host;
  disk.files.set(ENV_FILE, 'A=1').set(CERTIFICATE, 'certificate');
  disk.links.set('/srv/media', '/mnt/one').set(CERTIFICATE, '/etc/letsencrypt/archive/wiki/cert1.pem');
  await addService(host, 'web', ['/srv/media:/media', `${CERTIFICATE}:/cert.pem:ro`]);
  const changes = async (options: InspectOptions = {}) =>
    (await tracking.tracker.inspect(ctx, 'wiki', { isNamed: true, ...options }))!.state.changedPaths ?? [];
  expect(await changes()).toEqual([]);
  return { host, disk, changes };
}

it.each([
  ['a directory that became a link', DATA, DATA, '/var/lib/other'],
  ['a link with another target', '/srv/media', '/mnt/one', '/mnt/two'],
  ['a link that became a directory', '/srv/media', '/mnt/one', '/srv/media'],
  ['a file that became a link', ENV_FILE, ENV_FILE, `${DIRECTORY}/other.env`],
  ["the project's directory, only once", DIRECTORY, DIRECTORY, '/mnt/wiki'],
  ['a certificate from elsewhere', CERTIFICATE, '/etc/letsencrypt/archive/wiki/cert1.pem', '/etc/shadow'],
  [
    'the key beside a certificate',
    CERTIFICATE,
    '/etc/letsencrypt/archive/wiki/cert1.pem',
    '/etc/letsencrypt/archive/wiki/privkey1.pem',
  ],
])('reports %s, also after the next up, until root accepts it', async (_name, path, agreed, now) => {
  const { changes, disk, host } = await start();
  disk.links.set(path, now);
  const accepted = await changes();
  expect(accepted).toEqual([{ path, agreed, now }]);
  await addService(host, 'added', []);
  expect(await changes()).toEqual(accepted);
  expect(await changes({ accepted })).toEqual([]);
  expect(await changes({ readsFiles: true })).toEqual([]);
});

it('reports neither a renewed certificate nor a change that was undone', async () => {
  const { changes, disk } = await start();
  disk.links.set(CERTIFICATE, '/etc/letsencrypt/archive/wiki/cert2.pem').set(DATA, '/var/lib/other');
  expect(await changes()).toMatchObject([{ path: DATA }]);
  disk.links.delete(DATA);
  expect(await changes()).toEqual([]);
});

it('takes a new file of the project at once, and one outside of it after the next up', async () => {
  const { changes, disk, host } = await start();
  disk.files.set(`${DIRECTORY}/app.env`, 'A=1').set('/etc/app.env', 'A=2');
  disk.files.set(COMPOSE_FILE, 'services:\n  web: {}\n  app: { env_file: [app.env, /etc/app.env] }\n');
  expect(await changes({ readsFiles: true })).toEqual([
    { path: '/etc/app.env', agreed: null, now: '/etc/app.env' },
  ]);
  expect(await changes()).toHaveLength(1);
  await addService(host, 'added', []);
  expect(await changes()).toEqual([]);
});

it('lets an update agree to a new link only if a container mounts it', async () => {
  const { changes, disk, host } = await start();
  const override = `${DIRECTORY}/compose.override.yaml`;
  disk.files.set(override, 'services: {}');
  disk.links.set(override, '/etc/shadow').set(`${DIRECTORY}/films`, '/mnt/films');
  await addService(host, 'added', [`${DIRECTORY}/films:/films`]);
  expect(await changes()).toMatchObject([{ path: override }]);
});

it('does not report a read-only mount that was empty, and has a file now', async () => {
  const { changes, disk, host } = await start();
  await addService(host, 'added', ['/srv/import:/import:ro']);
  await changes();
  disk.files.set('/srv/import/list', 'one');
  expect(await changes({ readsFiles: true })).toEqual([]);
});

it('notices a link that existed only while the file was read', async () => {
  const { changes, disk } = await start();
  const read = disk.readFile.bind(disk);
  vi.spyOn(disk, 'readFile').mockImplementation((...args) => {
    disk.links.set(ENV_FILE, '/etc/shadow');
    return read(...args).finally(() => disk.links.delete(ENV_FILE));
  });
  expect(await changes({ readsFiles: true })).toMatchObject([{ path: ENV_FILE, now: '/etc/shadow' }]);
});

it('accepts nothing if a link changes while the command asks', async () => {
  const { changes, disk } = await start();
  const admin = adminClientOf(async ({ input }) =>
    'changes' in input
      ? { changes: await changes({ accepted: input['changes'] as PathChange[] }), refusals: [] }
      : { losses: [] },
  );
  const printed: string[] = [];
  const accept = (answer: string, target: string) => {
    const readLine = () => {
      disk.links.set(DATA, target);
      return Promise.resolve(answer);
    };
    const context = stub<CommandContext>({
      admin,
      input: { isTerminal: true, readLine },
      printError: (text) => printed.push(text),
    });
    return acceptChanges(stub({ names: ['wiki'], options: { yes: false } }), context);
  };
  disk.links.set(DATA, '/mnt/shown');
  await expect(accept('n', '/mnt/shown')).rejects.toBeInstanceOf(Failure);
  await expect(accept('y', '/mnt/hidden')).rejects.toBeInstanceOf(Failure);
  expect(printed.join('')).toContain('/mnt/shown');
  expect(await changes()).toEqual([{ path: DATA, agreed: DATA, now: '/mnt/hidden' }]);
  await accept('y', '/mnt/hidden');
  expect(await changes()).toEqual([]);
});

it('leaves a mounted link to the backup of its directory, while that has its target', async () => {
  const { changes, disk, host } = await start();
  const [key, archive] = [`${DATA}/live/key.pem`, `${DATA}/archive`];
  const isInBackup = async (excluded = '') => {
    const project = (await host.tracking.tracker.inspect(ctx, 'wiki'))!;
    const places = project.places.map((place) => ({ ...place, isLeftOut: place.source === excluded }));
    return isLinkInBackup({ ...project, places }, key);
  };
  disk.links.set(key, `${archive}/key1.pem`);
  await addService(host, 'proxy', [`${key}:/key.pem:ro`, `${archive}:/archive:ro`]);
  await changes();
  disk.links.set(key, `${archive}/key2.pem`);
  expect(await changes()).toEqual([]);
  expect(await isInBackup('/srv/media')).toBe(true);
  expect(await isInBackup(DATA)).toBe(false);
  expect(await isInBackup(archive)).toBe(false);

  disk.links.set(key, '/etc/key2.pem');
  const accepted = await changes();
  expect(accepted).toMatchObject([{ path: key }]);
  await changes({ accepted });
  expect(await isInBackup()).toBe(false);
});

it('says which link backups refuse, before and after it is accepted', async () => {
  const { disk, host } = await start();
  disk.links.set(DATA, '/mnt/data').set('/srv/media', '/mnt/two');
  const refusal = new UntrustedLinkError({ link: DATA, mount: DIRECTORY, owner: 0n });
  vi.spyOn(disk, 'withMount').mockImplementation((_ctx, mount, use) =>
    mount.source === DATA ? Promise.reject(refusal) : use(mount),
  );
  const deps = stub<ProjectDeps>({
    node: 'one',
    records: stub<ProjectDeps['records']>({}),
    tracker: host.tracking.tracker,
    userDisk: stub<ProjectDeps['userDisk']>({
      withMount: disk.withMount.bind(disk),
      realPathOf: disk.realPathOf.bind(disk),
    }),
  });
  const admin = adminClientOf(async ({ input }) =>
    'changes' in input ? acceptInPlugin(ctx, deps, 'wiki', input['changes'] as PathChange[]) : { losses: [] },
  );
  const printed: string[] = [];
  const context = stub<CommandContext>({ admin, printError: (text) => printed.push(text) });
  const accept = () => acceptChanges(stub({ names: ['wiki'], options: { yes: true } }), context);
  await accept();
  expect(printed.filter((line) => line.includes('refuse'))).toEqual([
    expect.stringContaining(refusal.message),
  ]);
  expect((await accept()).notes?.join()).toContain(refusal.message);
});

it('knows without an inspection whether the paths are still the agreed ones', async () => {
  const { host, disk, changes } = await start();
  const hasSamePaths = (project = 'wiki') => host.tracking.tracker.hasSamePaths(project);
  await expect.poll(() => hasSamePaths(), { timeout: 10_000 }).toBe(true);
  expect(await hasSamePaths('unknown')).toBe(false);
  disk.links.set('/srv/media', '/mnt/two');
  expect(await hasSamePaths()).toBe(false);
  expect(await changes()).toHaveLength(1);
  expect(await hasSamePaths()).toBe(false);
});
