/** A file to which a container can write chooses no path of the host. */
import { expect, it } from 'vitest';
import { gapOf, isBackedUpInPlace } from '../../../../../src/services/projects/places/place.js';
import type { ImportHost } from '../../../../fakes/services/imports/import-host.js';
import {
  addService,
  protect,
  DIRECTORY,
  startWiki,
} from '../../../../fakes/services/projects/protected-host.js';
import { ctx } from '../../../../fakes/volume-host.js';

const COMPOSE_FILE = `${DIRECTORY}/compose.yaml`;
const SECRET = '/root/secret';
/** So that `protect` converts nothing. */
const OWN_PLACES = ['data', 'wiki_cache', 'app:/index'];

async function start(model: object, writable = [DIRECTORY], binds: string[] = []): Promise<ImportHost> {
  const host = await startWiki();
  await addService(host, 'other', binds);
  host.disk.writable.push(...writable);
  host.disk.files.set(COMPOSE_FILE, JSON.stringify(model)).set(SECRET, 'A=1');
  return host;
}

/** Returns the paths that are copied or backed up, and those that are gaps. */
async function pathsOf(host: ImportHost): Promise<Record<'taken' | 'gaps', string[]>> {
  const { definitions, tracker } = host.tracking;
  const { definition, places } = (await tracker.inspect(ctx, 'wiki', { isNamed: true }))!;
  const present = await definitions.withPresentFiles(ctx, definition);
  const files = [...definition.deployment.files, ...present.deployment.files].filter(({ copy }) => copy);
  const read = [...places, ...(await tracker.placesOf(ctx, present))].filter(isBackedUpInPlace);
  return {
    taken: [...files.map(({ path }) => path), ...read.map(({ source }) => source)],
    gaps: places.filter((place) => gapOf('wiki', place)).map(({ source }) => source),
  };
}

const withService = (added: object) => ({ services: { app: {}, other: {}, added } });

it.each([
  ['a mount', withService({ volumes: [`${SECRET}:/loot`] })],
  ['a build context', withService({ build: SECRET })],
  ['a Dockerfile', withService({ build: { context: 'src', dockerfile: SECRET } })],
  ['env_file', withService({ env_file: `../..${SECRET}` })],
  ['label_file', withService({ label_file: SECRET })],
  ['extends', withService({ extends: { file: SECRET, service: 'one' } })],
  ['a secret', { secrets: { one: { file: SECRET } } }],
  ['a config', { configs: { one: { file: SECRET } } }],
  ['include', { include: [{ path: SECRET, project_directory: '.' }] }],
  ['the env file of include', { include: [{ path: 'compose.yaml', env_file: SECRET }] }],
])('has a gap for a path in %s, until root accepts it', async (_name, model) => {
  const host = await start(model);
  const before = await pathsOf(host);
  expect(before.taken).not.toContain(SECRET);
  expect(before.gaps).toEqual([SECRET]);
  await protect(host, { keep: [...OWN_PLACES, SECRET] });
  const after = await pathsOf(host);
  expect(after.taken).toContain(SECRET);
  expect(after.gaps).toEqual([]);
  await protect(host, { keep: [SECRET] });
});

it('takes no path from a variable of a writable env file', async () => {
  const host = await start(withService({ env_file: '$FILE' }), [`${DIRECTORY}/.env`]);
  host.disk.files.set(`${DIRECTORY}/.env`, `FILE=${SECRET}`);
  expect((await pathsOf(host)).gaps).toEqual([SECRET]);
});

it.each([
  [[`${DIRECTORY}/data`], []],
  [['/srv'], [SECRET]],
  [
    ['/srv', DIRECTORY, '/root'],
    ['/srv/shared.env', SECRET],
  ],
])('with the writable mounts %j, has the gaps %j', async (writable, gaps) => {
  const host = await start(withService({ env_file: ['../shared.env', SECRET] }), writable);
  host.disk.files.set('/srv/shared.env', 'A=1');
  expect((await pathsOf(host)).gaps).toEqual(gaps);
});

it('takes what a container mounts, and only as that container mounts it', async () => {
  const model = {
    ...withService({ volumes: ['/media:/media', '/home:/home'] }),
    secrets: { one: { file: SECRET } },
  };
  const host = await start(model, [DIRECTORY], [`${SECRET}:/run/one:ro`, '/media:/media', '/home:/home:ro']);
  const { gaps, taken } = await pathsOf(host);
  expect(taken).toEqual(expect.arrayContaining([SECRET, '/media']));
  expect(taken).not.toContain('/home');
  expect(gaps).toEqual(['/home']);
});

it.each(['keep', 'exclude'])('reports the gap that a backup finds in an edit, until --%s', async (answer) => {
  const host = await start(withService({}));
  const { tracker } = host.tracking;
  const published = () => tracker.protectedProjects().flatMap(({ places }) => places.map(({ key }) => key));
  await protect(host, { keep: OWN_PLACES });
  host.disk.files.set(COMPOSE_FILE, JSON.stringify(withService({ env_file: SECRET })));
  await tracker.inspect(ctx, 'wiki', { readsFiles: true });
  expect((await pathsOf(host)).gaps).toEqual([SECRET]);
  await expect.poll(published).toContain(SECRET);

  await protect(host, { [answer]: [SECRET] });
  const { gaps, taken } = await pathsOf(host);
  expect(gaps).toEqual([]);
  expect(taken.includes(SECRET)).toBe(answer === 'keep');
  expect((await tracker.inspect(ctx, 'wiki', { readsFiles: true }))!.state.changedPaths).toBeUndefined();
  await protect(host, { [answer]: [SECRET] });
});
