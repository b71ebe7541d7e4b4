/** Which places `project protect` converts, and how it names them. */
import { describe, expect, it } from 'vitest';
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
import type { Scan } from '../../../../../src/services/projects/places/scan.js';
import type { Protection } from '../../../../../src/services/projects/model/state.js';
import type { Place } from '../../../../../src/services/projects/model/place.js';
import { stub } from '../../../../support/stub.js';

const TOP = '/srv/shop';
const NONE: Protection = { since: '', options: {}, kept: [], excluded: [], converted: [] };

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
    mountBlockers: new Map(),
    ...facts,
  });
  const chosen = choices.filter(({ reason }) => reason === null);
  return chosen.map(({ place }) => place.source.replace(`${TOP}/`, '')).join(' ');
}

it.each(['/var/www/html', '/srv/public', '/media/files', '/etc/site'])(
  'converts what an application writes, unless a mount at %s can write too',
  (target) => {
    const uploads = (isReadOnly: boolean) =>
      directory('uploads', {
        mounts: [mountOf('app', '/app/uploads'), { service: 'web', target, isReadOnly }],
      });
    expect([converted([uploads(true)]), converted([uploads(false)])]).toEqual(['uploads', '']);
  },
);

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
      'no directory at which nothing can be mounted',
      [db, mail],
      { mountBlockers: new Map([[db.source, 'NFS']]) },
      'mail',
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
      'no recordings below /media',
      [directory('storage', { mounts: [mountOf('app', '/media/cameras')] }), mail],
      {},
      'mail',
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

  it('a library with a database only if it is the /config of a server', () => {
    const places = [directory('library', { mounts: [mountOf('app', '/config')] }), directory('books')];
    expect(converted(places, {}, { database: 'library.db' })).toBe('library');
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
  for (let count = 0; count < 4; count += 1) taken.add(volumeNameOf('shop', `${TOP}/db/data`, taken));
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
