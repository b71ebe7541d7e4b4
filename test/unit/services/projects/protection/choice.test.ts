/** Which places `project protect` converts, how it names them, and which file it may write. */
import { describe, expect, it } from 'vitest';
import type { SavedFile } from '../../../../../src/dataplane/user-files/shapes.js';
import { FILES_LABEL } from '../../../../../src/docker/compose-source.js';
import { mountsOf } from '../../../../../src/docker/container-spec.js';
import type { Volume } from '../../../../../src/docker/shapes.js';
import {
  boundDirectoryOf,
  directorySource,
  freeName,
  localSource,
} from '../../../../../src/services/imports/plan.js';
import {
  type Answers,
  applyAnswers,
  type ChoiceFacts,
  chooseConversions,
  volumeNameOf,
} from '../../../../../src/services/projects/protection/choice.js';
import { withOverride, withRemounts } from '../../../../../src/services/imports/mounts.js';
import { overrideFile, locateOverride } from '../../../../../src/services/projects/protection/override.js';
import type { Definition } from '../../../../../src/services/projects/model/definition.js';
import type { Deployment } from '../../../../../src/services/projects/model/deployment.js';
import type { Scan } from '../../../../../src/services/projects/places/scan.js';
import type { Conversion, Protection } from '../../../../../src/services/projects/model/state.js';
import type { Place } from '../../../../../src/services/projects/model/place.js';
import { stub } from '../../../../support/stub.js';

const TOP = '/srv/shop';
const NONE: Protection = { since: '', options: {}, kept: [], excluded: [], conversions: [] };

const mountOf = (service: string, target: string) => ({ service, target, isReadOnly: false });

function placeOf(kind: Place['kind'], source: string, fields: Partial<Place> = {}): Place {
  const mounts = [mountOf('app', '/data')];
  return { kind, source, key: source, mounts, isLeftOut: false, stopsForBackup: false, ...fields };
}

const directory = (name: string, fields: Partial<Place> = {}) =>
  placeOf('directory', `${TOP}/${name}`, fields);
const local = (name: string, fields: Partial<Place> = {}) => placeOf('local volume', name, fields);
const anonymous = (name: string, service: string, target: string) =>
  local(name, { key: `${service}:${target}`, mounts: [mountOf(service, target)] });

/** Returns the sources of the places that become volumes, without the directory of the project. */
function converted(places: Place[], facts: Partial<ChoiceFacts> = {}, scan: Partial<Scan> = {}): string {
  const small = stub<Scan>({ type: 'directory', bytes: 1, files: 1, ...scan });
  const choices = chooseConversions({
    project: 'shop',
    directory: TOP,
    places,
    scans: new Map(places.map(({ source }) => [source, small])),
    protection: NONE,
    wanted: [],
    files: [],
    foreignMounts: new Map(),
    realPaths: new Map(),
    gitReasons: new Map(),
    overrideBlocker: null,
    ...facts,
  });
  const chosen = choices.filter(({ reason }) => reason === null);
  return chosen.map(({ place }) => place.source.replace(`${TOP}/`, '')).join(' ');
}

const after = (conversion: Omit<Conversion, 'volume'>) => ({
  protection: { ...NONE, conversions: [{ volume: 'earlier', ...conversion }] },
});

describe('of two places, it converts', () => {
  const [db, mail] = [directory('db'), directory('mail')];
  const [first, second] = [anonymous('first', 'app', '/one'), anonymous('second', 'app', '/two')];

  it.each<[string, Place[], Partial<ChoiceFacts>, string]>([
    ['both', [db, local('cache')], {}, 'db cache'],
    ['none that is left out', [directory('db', { isLeftOut: true }), mail], {}, 'mail'],
    ['no other kind', [placeOf('volume', 'db'), placeOf('foreign volume', 'nfs'), mail], {}, 'mail'],
    ['no network share', [local('nas', { isShare: true }), local('cache')], {}, 'cache'],
    ['no directory to which a volume is bound', [directory('db', { volume: 'bound' }), mail], {}, 'mail'],
    ['none that no container mounts', [directory('db', { isOnlyDeclared: true }), mail], {}, 'mail'],
    ['none that is missing', [db, mail], { scans: new Map() }, ''],
    ['none that the user keeps', [db, mail], { protection: { ...NONE, kept: [db.key] } }, 'mail'],
    [
      'no directory a second time',
      [db, mail],
      after({ from: 'directory', source: db.source, mounts: [] }),
      'mail',
    ],
    [
      'no anonymous volume whose mount has a volume already',
      [first, second],
      after({ from: 'anonymous volume', source: 'former', mounts: first.mounts }),
      'second',
    ],
    ['no volume of two replicas', [first, anonymous('replica', 'app', '/one'), second], {}, 'second'],
    [
      'no volume that another container has',
      [local('logs'), local('cache')],
      { foreignMounts: new Map([['logs', 'shipper']]) },
      'cache',
    ],
    [
      'no directory in one that another container has',
      [directory('shared/db'), mail],
      { foreignMounts: new Map([[`${TOP}/shared`, 'samba']]) },
      'mail',
    ],
    ['no directory with a file of the project', [db, mail], { files: [`${TOP}/db/.env`] }, 'mail'],
    ['neither of two nested directories', [db, directory('db/wal'), mail], {}, 'mail'],
    ['a directory with a socket in it', [db, placeOf('no data', `${TOP}/db/socket`)], {}, 'db'],
    [
      'a directory in a build context, but none around one',
      [
        db,
        directory('api/state'),
        ...['api', 'db/build'].map((name) => directory(name, { kind: 'project files', mounts: [] })),
      ],
      {},
      'api/state',
    ],
    [
      'only named volumes without an override file',
      [db, first, local('cache')],
      { overrideBlocker: 'none' },
      'cache',
    ],
    [
      'no anonymous volume in a directory of its own service',
      [
        directory('code', { mounts: [mountOf('app', '/app')], isLeftOut: true }),
        anonymous('own', 'app', '/app/modules'),
        anonymous('other', 'worker', '/app/modules'),
        first,
      ],
      {},
      'other first',
    ],
    [
      'outside of the project only what has its name',
      ['/data/shop', '/data/else', '/var/log/shop'].map((source) => placeOf('directory', source)),
      {},
      '/data/shop',
    ],
    [
      'a library only on request',
      [directory('media'), directory('photos')],
      { wanted: [`${TOP}/photos`] },
      'photos',
    ],
  ])('%s', (_which, places, facts, expected) => {
    expect(converted(places, facts)).toBe(expected);
  });

  it('an anonymous volume in a directory if it has a database', () => {
    const places = [directory('code', { isLeftOut: true }), anonymous('rows', 'app', '/data/rows')];
    expect(converted(places, {}, { database: 'PG_VERSION' })).toBe('rows');
  });
});

it('changes only the answer for the place that the user names', () => {
  const places = [directory('db'), directory('mail'), local('shop_cache'), anonymous('first', 'app', '/one')];
  const protection = { ...NONE, kept: [`${TOP}/db`, `${TOP}/mail`], excluded: ['shop_cache', 'app:/one'] };
  const answers: Answers = { keep: ['first'], convert: ['db'], exclude: [] };
  expect(applyAnswers({ directory: TOP, project: 'shop', places, protection }, answers)).toMatchObject({
    wanted: [`${TOP}/db`],
    protection: { kept: [`${TOP}/mail`, 'app:/one'], excluded: ['shop_cache'] },
  });
});

it('gives no volume a name that is taken', () => {
  const taken = new Set<string>();
  for (let count = 0; count < 4; count += 1) taken.add(volumeNameOf('shop', directory('db/data'), taken));
  expect([...taken]).toEqual(['shop_data', 'shop_db_data', 'shop_data_2', 'shop_data_3']);
  const all = ['db-original', 'db-original-2'].map((Name) => stub<Volume>({ Name }));
  expect(freeName('db', 'original', all)).toBe('db-original-3');
});

describe('a source', () => {
  const volume = (fields: Partial<Volume>) =>
    stub<Volume>({ Name: 'db', Mountpoint: '/docker/volumes/db/_data', Options: {}, Labels: {}, ...fields });

  it.each([
    [{ device: '/srv/db', o: 'rw,bind' }, '/srv/db'],
    [{ device: '/srv/db', o: 'rbind' }, '/srv/db'],
    [{ device: '/dev/sdb', o: 'rw' }, undefined],
    [{ o: 'bind' }, undefined],
  ])('with the options %j is bound to %s', (Options, bound) => {
    expect(boundDirectoryOf(volume({ Options }))).toBe(bound);
  });

  it('has no relative path', () => {
    expect(() => directorySource('db', 'db', [])).toThrow(
      expect.objectContaining({ code: 'invalid_argument' }),
    );
    expect(() => localSource(volume({ Mountpoint: 'docker/volumes/db/_data' }), [])).toThrow(
      expect.objectContaining({ code: 'conflict' }),
    );
  });

  it('loses the label with which any prune would delete its volume', () => {
    const Labels = { 'com.docker.volume.anonymous': '', own: 'label' };
    expect(localSource(volume({ Labels }), []).local?.labels).toEqual({ own: 'label' });
  });
});

describe('a container', () => {
  it('gets each new volume at its own target, and keeps its other mounts', () => {
    const HostConfig = {
      Binds: ['/srv/db:/db/:ro', '/srv/logs:/logs'],
      Mounts: [
        { Type: 'bind', Source: '/srv/mail', Target: '/mail' },
        { Type: 'volume', Source: 'cache', Target: '/cache' },
      ],
    };
    const remounts = ['db', 'mail'].map((name) => ({ from: `/srv/${name}`, to: name }));
    const changed = withRemounts({ HostConfig }, remounts);
    const described = mountsOf(changed).map((one) =>
      [one.target, one.source, one.type, one.isReadOnly].join(' '),
    );
    expect(described.toSorted()).toEqual([
      '/cache cache volume false',
      '/db db volume true',
      '/logs /srv/logs bind false',
      '/mail mail volume false',
    ]);
    // Docker would fill an empty volume with the files of the image.
    expect(changed.HostConfig?.Mounts?.at(-1)).toMatchObject({ VolumeOptions: { NoCopy: true } });
  });

  it('names the override file once, and only while Compose reads it', () => {
    const spec = { Labels: { [FILES_LABEL]: '/a/compose.yaml,/a/override.yaml' } };
    const filesOf = (isRead: boolean) => withOverride(spec, '/a/override.yaml', isRead).Labels?.[FILES_LABEL];
    expect([filesOf(true), filesOf(false)]).toEqual(['/a/compose.yaml,/a/override.yaml', '/a/compose.yaml']);
    expect(withOverride({}, '/a/override.yaml', true)).toEqual({});
  });
});

describe('the override file', () => {
  const OURS = '# Written by "docker openebs project protect", which replaces any change.';
  const rights = { mode: 0o600, uid: 5, gid: 6 };

  /** @param named the files that the containers name */
  function definitionOf(texts: Record<string, string>, named = ['compose.yaml'], deleted: string[] = []) {
    const pathOf = (name: string) => `${TOP}/${name}`;
    const files = Object.entries(texts).map(([name, text]): SavedFile => ({
      path: pathOf(name),
      realPath: pathOf(name),
      copy: { ...rights, base64: btoa(text), directory: rights },
    }));
    const deployment = stub<Deployment>({
      files,
      source: { directory: TOP, files: named.map(pathOf), envFiles: [] },
      contents: stub<NonNullable<Deployment['contents']>>({ deleted: deleted.map(pathOf) }),
    });
    return stub<Definition>({ containers: [], deployment });
  }

  const COMPOSE = { 'compose.yaml': '' };
  const [DEFAULT, EXTRA] = ['compose.override.yaml', 'compose.openebs.yaml'];

  it.each<[string, Definition, string | null, boolean]>([
    ['without one', definitionOf(COMPOSE), DEFAULT, true],
    ['beside that of the user', definitionOf({ ...COMPOSE, [DEFAULT]: 'mine' }), EXTRA, false],
    [
      'after the user has deleted it',
      definitionOf({ ...COMPOSE, [DEFAULT]: '' }, undefined, [DEFAULT]),
      DEFAULT,
      true,
    ],
    ['beside one in a subdirectory', definitionOf({ ...COMPOSE, [`sub/${DEFAULT}`]: '' }), DEFAULT, true],
    ['with its own', definitionOf({ ...COMPOSE, [DEFAULT]: OURS }), DEFAULT, true],
    [
      'with its own that is named',
      definitionOf({ ...COMPOSE, [EXTRA]: OURS }, ['compose.yaml', EXTRA]),
      EXTRA,
      true,
    ],
    [
      'with two named files',
      definitionOf({ ...COMPOSE, 'b.yaml': '' }, ['compose.yaml', 'b.yaml']),
      EXTRA,
      false,
    ],
    ['without the Compose file', definitionOf({ '.env': '' }), null, false],
  ])('has its place %s', (_when, definition, name, isRead) => {
    const { blocker, path } = locateOverride(definition, { isAtHome: true, neighbour: undefined });
    expect([path, blocker === null]).toEqual([name && `${TOP}/${name}`, isRead]);
  });

  it('has no place if the files are on another host', () => {
    expect(locateOverride(definitionOf(COMPOSE), { isAtHome: false, neighbour: undefined }).path).toBeNull();
  });

  it('gets the owner of the Compose file', () => {
    const { copy } = overrideFile(definitionOf(COMPOSE), `${TOP}/${DEFAULT}`, '');
    expect(copy).toMatchObject({ uid: 5, gid: 6, mode: 0o644 });
  });
});
