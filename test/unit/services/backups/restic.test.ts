/** The decisions around restic, with scripted jobs. campaign/backups/restic.test.ts runs the real program. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import {
  type BackupIdentity,
  identityOf,
  resticHostOf,
  tagsOf,
} from '../../../../src/services/backups/format.js';
import * as limits from '../../../../src/services/backups/limits.js';
import { AllowedRepositories } from '../../../../src/services/backups/restic/allowed-repositories.js';
import { buildRestic } from '../../../../src/services/backups/restic/build.js';
import { lockOwnerOf } from '../../../../src/services/backups/restic/locks.js';
import type { Restic } from '../../../../src/services/backups/restic/restic.js';
import { partIdOf, sharedTagsOf } from '../../../../src/services/backups/restic/shared-snapshots.js';
import type { Ctx } from '../../../../src/context.js';
import type { Job, JobEnd } from '../../../../src/dataplane/jobs/jobs.js';
import { writeTar } from '../../../../src/docker/tar.js';
import { AppError } from '../../../../src/errors.js';
import { unlessAborted } from '../../../../src/lib/sleep.js';
import type { Link } from '../../../../src/cluster/link/link.js';
import { createLog } from '../../../../src/log.js';
import { fakeRepository } from '../../../fakes/services/backups/restic.js';
import { isExhaustive } from '../../../support/exhaustive.js';
import { stub } from '../../../support/stub.js';
import { ResticRetries } from '../../../../src/services/backups/restic/retries.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const repository = fakeRepository();
const identity: BackupIdentity = { type: 'volume', name: 'db', lineage: 'v1', run: 'o1', kind: 'manual' };
const request = { identity, dataDirectory: '/snapshot', files: [] };
const ID = 'a'.repeat(64);
const SUMMARY = JSON.stringify({
  message_type: 'summary',
  snapshot_id: ID,
  backup_start: '2026-01-01T02:00:00.123456789+02:00',
});
const MINUTE_MS = 60_000;

/** What a job prints. Without a code, it never ends. */
interface Script {
  readonly code?: number;
  readonly output?: string;
  readonly errors?: readonly string[];
}

let restic: Restic;
let directories: AllowedRepositories;
let jobs: Job[];
/** By the first words of a command. */
let scripts: Record<string, (job: Job) => Script>;
/** What the other host says about any of its jobs; null: it does not answer. */
let runsThere: boolean | null;

const wordsOf = ({ command }: Job) =>
  command
    .slice(command.indexOf('restic') + 1)
    .filter((word) => !word.startsWith('-'))
    .join(' ');
const jobsOf = (word: string) => jobs.filter((job) => wordsOf(job).startsWith(word));

function run({ signal }: Ctx, job: Job): Promise<JobEnd> {
  jobs.push(job);
  const [, script] = Object.entries(scripts).find(([words]) => wordsOf(job).startsWith(words))!;
  const { code, errors = [], output = '' } = script(job);
  job.onOutput?.(Buffer.from(output));
  for (const line of output.split('\n')) job.onLine?.(line);
  for (const line of errors) job.onErrorLine?.(line);
  return code === undefined
    ? unlessAborted(new Promise(() => undefined), signal)
    : Promise.resolve({ code, errors: errors.slice(-20).map((line) => line.slice(0, 2000)) });
}

beforeEach(async () => {
  const folder = mkdtempSync(join(tmpdir(), 'restic-'));
  onTestFinished(() => {
    rmSync(folder, { recursive: true });
  });
  directories = new AllowedRepositories(join(folder, 'allowed'), false);
  await directories.allow(repository.url);
  jobs = [];
  scripts = {
    'cat config': () => ({ code: 0, output: JSON.stringify({ id: repository.id }) }),
    backup: () => ({ code: 0, output: SUMMARY }),
    forget: () => ({ code: 0 }),
  };
  const link = stub<Link>({
    serveRequest: () => undefined,
    hosts: () => [{ node: 'other', hostname: 'web2', address: null }],
    request: (_ctx, _node, route) =>
      runsThere === null
        ? Promise.reject(new AppError('unavailable', 'away'))
        : Promise.resolve(route.output.parse(runsThere)),
  });
  const paths = { cache: '/cache', view: () => '/dev/null/no-cache' };
  const timeouts = { retryMs: 0, probeRetryMs: 0, probeMs: 5 };
  ({ restic } = buildRestic(ctx, {
    jobs: { run },
    directories,
    link,
    paths,
    timeouts,
    node: 'own',
    cluster: 'c1',
    hostName: () => 'web1',
  }));
});

afterEach(() => {
  vi.useRealTimers();
});

describe('a directory that root on this host has not named', () => {
  it.each(['/etc', '/mnt/nas/below', '/mnt/nas/..', '/mnt/na', '/'])(
    'is mounted into no job: %s',
    async (url) => {
      await directories.allow('/mnt/nas');
      const forged = { ...repository, url };
      for (const call of [
        () => restic.list(ctx, forged),
        () => restic.backup(ctx, forged, request),
        () => restic.restore(ctx, forged, { id: ID, dataDirectory: '/volume' }),
        () => restic.readFile(ctx, forged, { id: ID, path: '/file', maxBytes: 1 }),
        () => restic.prune(ctx, forged),
      ])
        await expect(call()).rejects.toMatchObject({
          problem: 'missing',
          message: expect.stringContaining('root on host web1 has not allowed') as unknown,
        });
      expect(jobs).toEqual([]);
    },
  );

  it('has a remedy that is safe to paste, and works', async () => {
    const other = { ...repository, url: '/mnt/$(id)' };
    await expect(restic.backup(ctx, other, request)).rejects.toThrow(
      "backup repo update main --url '/mnt/$(id)'",
    );
    await directories.allow('/mnt//$(id)/');
    expect((await restic.backup(ctx, other, request)).id).toBe(ID);
  });

  it('comes from the records only at the first start', async () => {
    const folder = mkdtempSync(join(tmpdir(), 'allowed-'));
    onTestFinished(() => {
      rmSync(folder, { recursive: true });
    });
    const startWith = (file: string, url: string, known: string[]) => {
      const started = new AllowedRepositories(join(folder, file), false);
      void started.initialize(known);
      return started.rejectUnlessAllowed({ host: 'web1', repository: { ...repository, url } });
    };
    await startWith('upgraded', '/mnt/nas', ['s3:https://host/bucket', '/mnt/nas/']);
    await expect(startWith('new', '/etc', [])).rejects.toThrow('has not allowed');
    for (const file of ['upgraded', 'new'])
      await expect(startWith(file, '/etc', ['/etc'])).rejects.toThrow('has not allowed');
  });

  it('needs no permission with CLUSTER_API=on', async () => {
    const attempt = { host: 'web1', repository: { ...repository, url: '/mnt/nas' } };
    await expect(
      new AllowedRepositories('/missing', true).rejectUnlessAllowed(attempt),
    ).resolves.toBeUndefined();
  });
});

it('reads its own tags back, tells a project from a volume of the same host, and ignores other snapshots', () => {
  const project: BackupIdentity = { ...identity, type: 'project', name: 'shop', project: 'shop' };
  for (const one of [project, { ...identity, name: 'project-shop' }]) {
    expect(resticHostOf(one)).toBe('project-shop');
    expect(identityOf('project-shop', tagsOf(one))).toEqual(one);
  }
  expect(identityOf('db', tagsOf(identity).slice(1))).toBeNull();
  expect(identityOf('../db', tagsOf(identity))).toBeNull();
});

it.each([
  ['s3:https://host/bucket', { user: 'id', secret: 'hidden-1' }],
  ['rest:https://host/path', { user: 'me', secret: 'hidden-2' }],
  ['sftp:me@host:/path', { sshKey: 'hidden-3' }],
])('gives the secrets of %s only as files', async (url, credentials) => {
  await restic.backup(ctx, { ...repository, url, credentials, password: 'hidden-0' }, request);
  const { files, ...visible } = jobs.at(-1)!;
  expect(JSON.stringify(files).match(/hidden/g)).toHaveLength(2);
  expect(JSON.stringify(visible)).not.toContain('hidden');
});

it('keeps secrets out of an error, whatever the server says', async () => {
  scripts['backup'] = () => ({
    code: 1,
    errors: ['Fatal: rest:https://me:a%2Fb@host wants a/b and password-of-main'],
  });
  const remote = { ...repository, url: 'rest:https://host/', credentials: { user: 'me', secret: 'a/b' } };
  await expect(restic.backup(ctx, remote, request)).rejects.toThrow('me:***@host wants *** and ***');
});

it('bounds the bandwidth', async () => {
  await restic.backup(ctx, { ...repository, uploadLimit: 2 ** 20, downloadLimit: 1 }, request);
  expect(jobs.at(-1)!.command).toEqual(expect.arrayContaining(['--limit-upload=1024', '--limit-download=1']));
});

it('writes nothing to another repository at the same URL', async () => {
  const other = { ...repository, id: ID };
  await expect(restic.backup(ctx, other, request)).rejects.toMatchObject({ problem: 'missing' });
  await expect(restic.forget(ctx, other, [ID])).rejects.toMatchObject({ problem: 'missing' });
  expect(new Set(jobs.map(wordsOf))).toEqual(new Set(['cat config']));
});

describe('a list', () => {
  const snapshot = { id: ID, time: '2026-01-01T00:00:00Z', hostname: 'db', tags: tagsOf(identity) };

  beforeEach(() => {
    scripts['snapshots'] = () => ({ code: 0, output: JSON.stringify([snapshot]) });
  });

  it('is read beside the check of the ID, and never returned from another repository', async () => {
    await restic.list(ctx, repository);
    scripts['cat config'] = () => ({ code: 0, output: JSON.stringify({ id: ID }) });
    await expect(restic.list(ctx, repository)).rejects.toMatchObject({ problem: 'missing' });
    expect(jobsOf('snapshots')).toHaveLength(2);
  });

  it('ends with the error of the check, although its own job hangs', async () => {
    scripts['cat config'] = scripts['snapshots'] = () => ({});
    await expect(restic.list(ctx, repository)).rejects.toMatchObject({ problem: 'unreachable' });
  });

  it('needs no second check for a repository in use', async () => {
    for (const ids of [[], [ID]])
      expect(await restic.listAll(ctx, repository, ids, { isInUse: true })).toMatchObject([{ id: ID }]);
    expect(jobsOf('cat config')).toHaveLength(1);
  });

  it('saves the search for a backup that shares its snapshot', async () => {
    const tags = [...sharedTagsOf({ ...identity, type: 'directory' }), 'part=media///1/1'];
    scripts['snapshots'] = () => ({ code: 0, output: JSON.stringify([{ ...snapshot, tags }]) });
    scripts['dump'] = () => ({ code: 0 });
    const [part] = await restic.list(ctx, repository);
    jobs = [];
    await restic.readFile(ctx, repository, { id: part!.id, path: '/data/file', maxBytes: 1 });
    expect(jobs.map(wordsOf)).toEqual([`dump ${ID} /data/media/file`]);
  });

  describe('with volumes that share a snapshot', () => {
    const names = ['db', 'files'];
    const ids = names.map((name) => partIdOf(ID, name));
    const describeOne = (id: string, maxBytes = 100) =>
      restic.readFile(ctx, repository, { id, path: '/openebs/volume.json', maxBytes });

    beforeEach(() => {
      const ofParts = names.flatMap((name) => [`part=${name}///1/1`, `origin=${name}/v1/v1`]);
      const tags = [...sharedTagsOf(identity), ...ofParts];
      const archive = writeTar(names.map((name) => ({ name: `openebs/${name}/volume.json`, content: name })));
      scripts['snapshots'] = () => ({ code: 0, output: JSON.stringify([{ ...snapshot, tags }]) });
      scripts[`dump ${ID} /openebs/db`] = () => ({ code: 0, output: 'read alone' });
      scripts['dump'] = () => ({ code: 0, output: archive.toString() });
      scripts['restore'] = () => ({ code: 0 });
    });

    it('starts restic once for all types, and once for all descriptions and lists of sparse files', async () => {
      for (const [index, id] of ids.entries()) {
        expect(await restic.typeOf(ctx, repository, id, { isFresh: false })).toBe('volume');
        expect(await describeOne(id)).toBe(names[index]);
        await restic.restore(ctx, repository, { id, dataDirectory: '/volume' });
      }
      expect(['snapshots', 'dump', 'restore'].map((word) => jobsOf(word).length)).toEqual([1, 1, 2]);
      expect(await restic.typeOf(ctx, repository, partIdOf(ID, 'other'), { isFresh: false })).toBeNull();
      await expect(describeOne(ids[1]!, 2)).rejects.toThrow('is missing or too large');
    });

    it('answers a fresh look from its own list, also if an older one ends meanwhile', async () => {
      const existing = scripts['snapshots']!;
      await restic.list(ctx, repository);
      scripts['snapshots'] = (job) =>
        job.command.includes('--') ? { code: 0, output: '[]' } : existing(job);
      const [, type] = await Promise.all([
        restic.list(ctx, repository, { isInUse: true }),
        restic.typeOf(ctx, repository, ids[0]!, { isFresh: true }),
      ]);
      expect(type).toBeNull();
    });

    it('notices a removal if the type must be fresh', async () => {
      await restic.list(ctx, repository);
      scripts['snapshots'] = () => ({ code: 0, output: '[]' });
      expect(await restic.typeOf(ctx, repository, ids[0]!, { isFresh: true })).toBeNull();
    });

    it.each([
      ['fails', { code: 1, errors: ['Fatal: ciphertext verification failed'] }],
      [
        'ends early',
        { code: 0, output: writeTar([{ name: 'openebs/app/volume.json', content: '' }]).toString() },
      ],
    ])('reads the description of one if the archive of all %s', async (_, script) => {
      scripts['dump'] = () => script;
      expect(await describeOne(ids[0]!)).toBe('read alone');
    });
  });
});

it('removes a backup that lacks files, and says so if it cannot', async () => {
  const error = JSON.stringify({
    message_type: 'error',
    error: { message: 'read /data/timeout: input/output error' },
    during: 'archival',
    item: '/data/timeout',
  });
  scripts['backup'] = () => ({ code: 3, output: SUMMARY, errors: [error] });
  await expect(restic.backup(ctx, repository, request)).rejects.toThrow(
    'the backup of db is incomplete, and does not count: cannot read "/timeout": input/output error',
  );
  expect(jobsOf('forget').map(wordsOf)).toEqual([`forget ${ID}`]);
  scripts['forget'] = () => ({ code: 0, errors: ['unable to remove snapshot/aaaaaaaa from the repository'] });
  await expect(restic.backup(ctx, repository, request)).rejects.toThrow(
    'The incomplete backup aaaaaaaa could not',
  );
});

it('does not list a backup that lacks files, even if the repository keeps it', async () => {
  const snapshots: object[] = [];
  scripts['backup'] = ({ command }) => {
    const tags = command.flatMap((word) => /^--tag=(.*)/.exec(word)?.[1] ?? []);
    const id = snapshots.length === 0 ? ID : 'b'.repeat(64);
    snapshots.push({ id, time: '2026-01-01T00:00:00Z', hostname: 'db', tags });
    return { code: id === ID ? 3 : 0, output: SUMMARY };
  };
  scripts['forget'] = () => ({ code: 0, errors: ['unable to remove snapshot/aaaaaaaa from the repository'] });
  scripts['snapshots'] = () => ({ code: 0, output: JSON.stringify(snapshots) });
  await expect(restic.backup(ctx, repository, request)).rejects.toThrow('is incomplete');
  expect(await restic.list(ctx, repository)).toEqual([]);
  snapshots.pop();
  expect(await restic.list(ctx, repository)).toMatchObject([{ id: ID }]);
});

const errorLine = (during: string, item: string, message: string) =>
  JSON.stringify({ message_type: 'error', error: { message }, during, item });

it.each([
  ['fewer files than its tag says', ['files=4'], 0],
  ['all of its files', ['files=3'], 1],
  ['no number from an earlier version', [], 1],
  ['lost its damaged parts', ['files=3', 'repaired'], 0],
])('judges a snapshot that has %s from the repository alone', async (_title, more, listed) => {
  const summary = { total_files_processed: 3 };
  const snapshot = { id: ID, time: '2026-01-01T00:00:00Z', hostname: 'db', summary };
  scripts['snapshots'] = () => ({
    code: 0,
    output: JSON.stringify([{ ...snapshot, tags: [...tagsOf(identity), ...more] }]),
  });
  expect(await restic.list(ctx, repository)).toHaveLength(listed);
});

it('does not count the list of sparse files', async () => {
  const snapshot = {
    id: ID,
    time: '2026-01-01T00:00:00Z',
    hostname: 'db',
    summary: { total_files_processed: 3 },
  };
  const tags = [...tagsOf(identity), 'sparse-list', 'files=3'];
  scripts['snapshots'] = () => ({ code: 0, output: JSON.stringify([{ ...snapshot, tags }]) });
  expect(await restic.list(ctx, repository)).toMatchObject([{ fileCount: 2 }]);
});

describe('snapshots that somebody has added', () => {
  const real = { id: ID, time: '2026-01-01T00:00:00Z', hostname: 'db', tags: tagsOf(identity) };
  const forged = { ...real, id: 'b'.repeat(64) };
  const answerWith = (snapshots: readonly object[]) => {
    scripts['snapshots'] = () => ({ code: 0, output: JSON.stringify(snapshots) });
  };

  it('hide a marked backup only from the list of complete ones', async () => {
    answerWith([real, { ...forged, tags: [...real.tags, `incomplete=${ID}`] }]);
    expect(await restic.list(ctx, repository)).toMatchObject([{ id: forged.id }]);
    expect((await restic.listAll(ctx, repository)).map(({ incomplete }) => incomplete)).toEqual([
      'marked',
      undefined,
    ]);
  });

  it.each<[string, object]>([
    ['is larger than the limit for one', { paths: ['x'.repeat(2 << 20)] }],
    ['has braces, quotes and backslashes', { hostname: '}}\\"{', username: '\\' }],
    ['has a long tag', { tags: ['openebs', `run=${'x'.repeat(256)}`, ...real.tags] }],
    ['has no tags', { tags: null }],
    ['has an invalid time', { time: '2026-01-01T00:00:00+24:00' }],
  ])('do not disturb the list if one %s', async (_title, fields) => {
    answerWith([{ ...forged, ...fields }, real]);
    expect(await restic.listAll(ctx, repository)).toMatchObject([{ id: ID }]);
  });

  /** restic crashes if it reads one of the short files, which have the lowest IDs. */
  function addShortFiles(count: number): void {
    const short = Array.from({ length: count }, (_, index) => String(index).padStart(64, '0'));
    const all = [...short, real.id, forged.id];
    scripts['list snapshots'] = () => ({ code: 0, output: all.join('\n') });
    scripts['snapshots'] = (job) => {
      const ids = wordsOf(job).split(' ').slice(1);
      return ids.length === 0 || ids.some((id) => short.includes(id))
        ? { code: 2, errors: ['panic: runtime error: slice bounds out of range [16:7]'] }
        : { code: 0, output: JSON.stringify([real, forged].filter(({ id }) => ids.includes(id))) };
    };
  }

  it('do not disturb the list if a few of them crash restic, and fail it if many do', async () => {
    addShortFiles(3);
    expect(await restic.listAll(ctx, repository)).toMatchObject([{ id: ID }, { id: forged.id }]);
    addShortFiles(600);
    await expect(restic.listAll(ctx, repository)).rejects.toMatchObject({ problem: 'failed' });
    expect(await restic.listAll(ctx, repository, [ID])).toMatchObject([{ id: ID }]);
  });

  it('fail the list if they are too many', async () => {
    // To parse as many as the real limit takes seconds.
    if (!isExhaustive) {
      const lowered = vi.spyOn(limits, 'MAX_BACKUPS', 'get').mockReturnValue(100 as never);
      onTestFinished(() => {
        lowered.mockRestore();
      });
    }
    const text = JSON.stringify(forged);
    scripts['snapshots'] = () => ({
      code: 0,
      output: `[${Array(limits.MAX_BACKUPS + 1)
        .fill(text)
        .join()}]`,
    });
    await expect(restic.listAll(ctx, repository)).rejects.toMatchObject({ problem: 'too many backups' });
  });
});

it('removes backups in batches, and asks an append-only repository only for the first', async () => {
  const ids = Array.from({ length: 250 }, (_, index) => String(index));
  await restic.forget(ctx, repository, ids);
  expect(jobsOf('forget').flatMap((job) => wordsOf(job).split(' ').slice(1))).toEqual(ids);
  jobs = [];
  scripts['forget'] = () => ({
    code: 3,
    errors: ['Remove(<snapshot/0>) failed: unexpected HTTP response (403)'],
  });
  await expect(restic.forget(ctx, repository, ids)).rejects.toMatchObject({ problem: 'append-only' });
  expect(jobsOf('forget').map((job) => wordsOf(job).split(' ').length - 1)).toEqual([100]);
});

it('fails if restic saves fewer files than the job has counted, although it reports no error', async () => {
  scripts['backup'] = () => ({ code: 0, output: `{"message_type":"scan","files":1}\n${SUMMARY}` });
  await expect(restic.backup(ctx, repository, request)).rejects.toMatchObject({ problem: 'incomplete' });
  expect(jobsOf('backup')[0]?.command.join(' ')).toMatch(/confine perl .*BackupFiles::scan.* restic /);
});

it('names a path that is too long, without JSON', async () => {
  const path = `/data/${'deep/'.repeat(900)}`;
  const errors = [errorLine('archival', path, `${path}: lstat ${path}: file name too long`)];
  scripts['backup'] = () => ({ code: 3, output: SUMMARY, errors });
  await expect(restic.backup(ctx, repository, request)).rejects.toThrow(
    /^the backup of db [^{]*cannot read "\/deep\/deep[^{]*: file name too long\. Rename/,
  );
});

it('counts a backup that has uploaded lost data again, unless it also lacks something', async () => {
  const errors = [
    errorLine(
      'archival',
      '/data/a',
      'parts of /data/a not found in the repository index; storing the file again',
    ),
    errorLine(
      'archival',
      '/',
      'tree 1 is not known; the repository could be damaged, run `repair index` to try',
    ),
  ];
  scripts['backup'] = () => ({ code: 3, output: SUMMARY, errors });
  expect(await restic.backup(ctx, repository, request)).toMatchObject({ id: ID });
  errors.push(errorLine('archival', '/data/b', 'incomplete metadata for /data/b: input/output error'));
  await expect(restic.backup(ctx, repository, request)).rejects.toThrow('cannot read "/b"');
});

it('says "damaged" after a lost pack, however many files follow, and whatever their names', async () => {
  const lchown = errorLine(
    'restore',
    '/data/timeout',
    'lchown /target/data/timeout: no such file or directory',
  );
  const load =
    'Load(<data/1dc045d8ce>, 9, 0) failed: open /repository/data/1d/1dc0: no such file or directory';
  scripts['dump'] = () => ({ code: 1, errors: [load] });
  scripts['restore'] = () => ({ code: 1, errors: [load, ...Array<string>(50).fill(lchown)] });
  await expect(restic.restore(ctx, repository, { id: ID, dataDirectory: '/volume' })).rejects.toThrow(
    /main is damaged .*"docker openebs backup repo repair main"/,
  );
  expect(jobsOf('restore')).toHaveLength(1);
});

it('says "damaged" after a check, whatever the name of the file that lacks data', async () => {
  const errors = [
    '  tree 26ff99dd: file "timeout.js" blob 30ae7a98 not found in index',
    'Fatal: repository contains errors',
  ];
  scripts['check'] = () => ({ code: 1, errors });
  await expect(restic.check(ctx, repository, { readsData: false, locks: false })).rejects.toMatchObject({
    problem: 'damaged',
  });
});

it('writes large sparse files before restic does, and the small ones too if the volume is full otherwise', async () => {
  const [large, small] = ['5000000 6000000 2f61\n', '9000 20000 2f62\n'];
  scripts[`dump ${ID} /openebs/sparse-files`] = () => ({ code: 0, output: small + large });
  scripts['dump'] = () => ({ code: 0 });
  const full = errorLine('restore', '/data/b', 'write /target/data/b: no space left on device');
  scripts['restore'] = () => ({ code: 0, errors: jobsOf('restore').length === 1 ? [full] : [] });
  await restic.restore(ctx, repository, { id: ID, dataDirectory: '/volume' });
  const listOf = ({ files }: Job) => files?.find(({ path }) => path === '/sparse/list')?.content;
  expect(jobs.slice(1).map((job) => listOf(job) ?? wordsOf(job))).toEqual([
    large,
    `restore ${ID}`,
    large + small,
    `restore ${ID}`,
  ]);
});

it.each([
  [['no-sparse-list'], 0],
  [['sparse-list'], 1],
  // Earlier versions have written the list without a tag.
  [[], 1],
])('looks for the list of sparse files of a backup with the tags %j %i times', async (more, times) => {
  const snapshot = {
    id: ID,
    time: '2026-01-01T00:00:00Z',
    hostname: 'db',
    tags: [...tagsOf(identity), ...more],
  };
  scripts['snapshots'] = () => ({ code: 0, output: JSON.stringify([snapshot]) });
  scripts['dump'] = () => ({ code: 0 });
  scripts['restore'] = () => ({ code: 0 });
  await restic.list(ctx, repository);
  await restic.restore(ctx, repository, { id: ID, dataDirectory: '/volume' });
  expect([jobsOf('dump').length, jobsOf('restore').map(wordsOf)]).toEqual([times, [`restore ${ID}`]]);
});

it('writes a file with long holes itself only if the volume is full otherwise', async () => {
  const line = '500000000 600000000 2f61';
  scripts[`dump ${ID} /openebs/sparse-files`] = () => ({ code: 0, output: `${line}\nlong\n` });
  scripts['dump'] = () => ({ code: 0 });
  const full = errorLine('restore', '/data/a', 'write /target/data/a: no space left on device');
  scripts['restore'] = () => ({ code: 0, errors: jobsOf('restore').length === 1 ? [full] : [] });
  await restic.restore(ctx, repository, { id: ID, dataDirectory: '/volume', verifies: true });
  const lists = jobs.flatMap(({ files = [] }) => files.filter(({ path }) => path === '/sparse/list'));
  expect(lists.map(({ content }) => content)).toEqual([`${line} long\n`, `${line}\n`]);
  expect(jobs.at(-1)?.command).toEqual(expect.arrayContaining(['--overwrite=always', '--verify=true']));
});

it('lets each job of a restore check its directory', async () => {
  scripts[`dump ${ID} /openebs/sparse-files`] = () => ({ code: 0, output: '5000000 6000000 2f61\n' });
  scripts['dump'] = () => ({ code: 0 });
  scripts['restore'] = () => ({ code: 0 });
  const guards = { identity: { device: 1n, inode: 2n }, followsNoLinks: true };
  await restic.restore(ctx, repository, { id: ID, dataDirectory: '/media', guards });
  const mounts = jobs.flatMap((job) => job.mounts ?? []).filter(({ source }) => source === '/media');
  expect(mounts).toMatchObject([guards, guards]);
});

it('repairs the index, and names the backups that lack data without changing them', async () => {
  scripts['repair index'] = () => ({ code: 0 });
  scripts['repair snapshots'] = () => ({
    code: 0,
    output: [
      'snapshot 11111111 of [/data] at 2026\n  file "/data/f2": removed missing content\nwould save new snapshot',
      'snapshot 22222222 of [/data] at 2026',
      'snapshot 33333333 of [/data] at 2026\n  dir "/": not readable\nwould delete empty snapshot',
      'snapshot 44444444 of [/data] at 2026',
      'would modify 2 snapshots',
    ].join('\n\n'),
  });
  expect(await restic.repair(ctx, repository)).toEqual(['11111111', '33333333']);
  expect(jobs.at(-1)?.command).toEqual(expect.arrayContaining(['--dry-run', '--no-lock']));
});

it('gives up on a server that never answers, and on one that restic keeps retrying', async () => {
  scripts['backup'] = () => ({
    errors: ['Save(<data/1>) returned error, retrying after 1s: (507) Insufficient Storage'],
  });
  await expect(restic.backup(ctx, repository, request)).rejects.toMatchObject({ problem: 'full' });
  scripts['cat config'] = () => ({});
  await expect(restic.list(ctx, repository)).rejects.toThrow(/main is unreachable from host web1.*no answer/);
});

it('gives up only after an unbroken series of failed requests', () => {
  vi.useFakeTimers({ toFake: ['performance'] });
  const retries = new ResticRetries(2 * MINUTE_MS);
  const after = (minutes: number, line = 'Save(<data/1>) returned error, retrying after 1s: timeout') => {
    vi.advanceTimersByTime(minutes * MINUTE_MS);
    return retries.shouldGiveUpAfter(line);
  };
  const success = 'Save(<data/1>) operation successful after 2 retries';
  const answers = [after(0), after(1), after(0, success), after(1), after(10), after(1), after(1)];
  expect(answers).toEqual([false, false, false, false, false, false, true]);
});

describe('locks', () => {
  interface Lock {
    readonly hostname: string;
    readonly time: string;
    readonly pid: number;
  }

  const lockOf = (owner: string, ageMinutes: number): Lock => ({
    hostname: `${owner}-0123456789ab`,
    time: new Date(Date.now() - ageMinutes * MINUTE_MS).toISOString(),
    pid: 7,
  });
  const [own, other] = [lockOwnerOf('c1', 'own'), lockOwnerOf('c1', 'other')];

  /**
   * Tries to forget a backup. Each attempt that waits takes a minute. Returns the minutes until `unlock`, or
   * null without one.
   */
  async function minutesUntilUnlock(...locks: Lock[]): Promise<number | null> {
    vi.useFakeTimers({ toFake: ['Date', 'performance'] });
    let minutes = 0;
    scripts['list locks'] = () => ({
      code: 0,
      output: locks.map((_, index) => String(index).repeat(64)).join('\n'),
    });
    scripts['cat lock'] = ({ command }) => ({
      code: 0,
      output: JSON.stringify(locks[Number(command.at(-1)![0])]),
    });
    scripts['unlock'] = () => ({ code: 0 });
    scripts['forget'] = ({ command }) => {
      if (jobsOf('unlock').length > 0) return { code: 0 };
      if (command.includes('--retry-lock=1m')) {
        vi.advanceTimersByTime(MINUTE_MS);
        minutes += 1;
      }
      return { code: 11 };
    };
    return restic.forget(ctx, repository, [ID]).then(
      () => minutes,
      (reason: unknown) => {
        expect(reason).toMatchObject({ problem: 'locked' });
        return null;
      },
    );
  }

  it.each([own, other])(
    'removes the lock of a job that has ended on %s at once, under its name',
    async (owner) => {
      runsThere = false;
      const lock = lockOf(owner, 0);
      expect(await minutesUntilUnlock(lock)).toBe(0);
      expect(jobsOf('unlock')).toMatchObject([{ hostname: lock.hostname, abovePid: 7 }]);
    },
  );

  it('never removes the lock of a running job, even if a wrong clock makes it look old', async () => {
    runsThere = true;
    expect(await minutesUntilUnlock(lockOf(own, 0), lockOf(other, 600))).toBeNull();
  });

  it('keeps the young lock of a host that does not answer', async () => {
    runsThere = null;
    expect(await minutesUntilUnlock(lockOf(other, 0))).toBeNull();
  });

  it("removes a stranger's old lock only after it has not been renewed for 7 minutes", async () => {
    expect(await minutesUntilUnlock(lockOf(lockOwnerOf('c2', 'own'), 600))).toBe(8);
  });
});
