/**
 * The commands `backup repo ...` and `backup ls`, from the command line to shared state, with repositories in
 * memory.
 */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { Readable } from 'node:stream';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { redactText } from '../../../../src/admin/redact.js';
import { createRouter } from '../../../../src/admin/router.js';
import { repositoryRoutes } from '../../../../src/services/backups/admin-routes.js';
import type { BackupService } from '../../../../src/services/backups/making/backup-service.js';
import { stub } from '../../../support/stub.js';
import { cli } from '../../../../src/services/backups/cli/index.js';
import type { BackupIdentity } from '../../../../src/services/backups/format.js';
import { createCatalog } from '../../../../src/services/backups/repositories/catalog.js';
import {
  createRepositories,
  type Repositories,
} from '../../../../src/services/backups/repositories/repositories.js';
import { RepositoryService } from '../../../../src/services/backups/repositories/repository-service.js';
import { AllowedRepositories } from '../../../../src/services/backups/restic/allowed-repositories.js';
import { RepositoryError } from '../../../../src/services/backups/restic/restic.js';
import type { RepositorySetup } from '../../../../src/services/backups/restic/setup.js';
import { runProgram } from '../../../../src/cli/run.js';
import type { Ctx } from '../../../../src/context.js';
import { MissingSourceError } from '../../../../src/dataplane/jobs/jobs.js';
import { createUnixServer } from '../../../../src/lib/unix-server.js';
import type { Link } from '../../../../src/cluster/link/link.js';
import type { RecordCache } from '../../../../src/cluster/state/record-cache.js';
import { createLog } from '../../../../src/log.js';
import type { VolumeRecord } from '../../../../src/cluster/state/records.js';
import { repositoryRecord } from '../../../../src/services/backups/repositories/repository-record.js';
import type { State } from '../../../../src/cluster/state/state.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { fakeRepositories, fakeRepository, FakeRestic } from '../../../fakes/services/backups/restic.js';
import { backupKeys, type BackupDefaultRecord } from '../../../../src/services/backups/records.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };

let folder: string;
let state: State;
let repositories: Repositories;
let restic: FakeRestic;
/** The repositories that exist, by their URL. */
let places: Map<string, { readonly id: string; readonly password: string; readonly hasCheapKey?: boolean }>;
/**
 * All that the running command has printed, and what of it had been printed when a repository was created.
 */
let printed: string;
let printedBeforeCreate: string;
let volumes: VolumeRecord[];
let defaults: BackupDefaultRecord | null;
let close: () => Promise<void>;

const setup: RepositorySetup = {
  identify(_ctx, { credentials, password, url }) {
    const found = places.get(url);
    if (credentials.secret === 'revoked')
      return Promise.reject(new RepositoryError('unreachable', 'rejects its login'));
    if (url.startsWith('/unmounted'))
      return Promise.reject(
        Object.assign(new RepositoryError('missing', 'cannot open'), { cause: new MissingSourceError(url) }),
      );
    if (found?.password === password) return Promise.resolve(found.id);
    return Promise.reject(new RepositoryError(found ? 'wrong password' : 'missing', 'cannot open'));
  },
  create(_ctx, { password, url }, hasCheapKey) {
    printedBeforeCreate = printed;
    places.set(url, { id: fakeRepository(url).id, password, hasCheapKey });
    return Promise.resolve();
  },
  scanHostKeys: (_ctx, { url }) =>
    Promise.resolve(url.startsWith('sftp:') ? 'box ssh-ed25519 AAAAC3Nz\n' : undefined),
};

beforeEach(async () => {
  folder = mkdtempSync(path.join(tmpdir(), 'repositories-'));
  state = createMemoryState();
  restic = new FakeRestic();
  places = new Map();
  const cache = stub<RecordCache>({ list: () => [], record: () => Promise.resolve() });
  repositories = createRepositories(state, cache);
  const events = { note: () => undefined };
  volumes = [];
  defaults = null;
  const records = {
    volumes: () => volumes,
    cache: stub<RecordCache>({
      get: (key: string) =>
        defaults && { key, value: JSON.stringify(defaults), createRevision: 1, modRevision: 1 },
      list: () => [],
    }),
    change: () => Promise.reject(new Error('no volume has a backup')),
  };
  const allowed = new AllowedRepositories(path.join(folder, 'allowed'), false);
  const service = new RepositoryService(
    stub({
      node: 'n1',
      state,
      cache,
      records: stub(records),
      repositories,
      setup,
      allowed,
      events: stub(events),
      projects: stub({ owners: () => [] }),
    }),
  );
  const backups = stub<BackupService>({ retentionOf: () => new Map() });
  const routes = repositoryRoutes({ ctx, backups, service, repositories, catalog: restic });
  const server = createUnixServer(createRouter({ routes, refusal: null, log: ctx.log }));
  await server.listen(path.join(folder, 'admin.sock'));
  close = () => server.close(0);
  writeFileSync(path.join(folder, 'key'), '-----BEGIN OPENSSH PRIVATE KEY-----\nhidden\n');
});

afterEach(async () => {
  await close();
  await state.close();
  rmSync(folder, { recursive: true, force: true });
});

/** Returns the exit code, and all that the command has printed. */
async function backup(words: string, input: string | null = null): Promise<[number, string]> {
  printed = '';
  const print = (text: string) => {
    printed += text;
  };
  const code = await runProgram({
    args: ['openebs', 'backup', ...words.split(' '), '--socket', path.join(folder, 'admin.sock')],
    env: { HOME: folder },
    version: '0.1.0',
    extensions: [cli],
    isRoot: true,
    input: { isTerminal: false, readLine: () => Promise.resolve(input) },
    print,
    printError: print,
  });
  return [code, printed];
}

const ends = (code: number, text: string) => [code, expect.stringContaining(text) as unknown];
const stored = async () => (await state.range(ctx, backupKeys.repositories)).entries;

it('says how to create a missing directory, and adds nothing', async () => {
  expect(await backup('repo add nas /unmounted/nas')).toEqual(ends(1, '"sudo mkdir -p /unmounted/nas"'));
  expect(await stored()).toEqual([]);
});

it('shows the password with a warning before it creates the repository, and never again', async () => {
  expect(await backup('repo add nas /mnt//nas/')).toEqual(ends(0, 'same directory at /mnt/nas'));
  const { password } = await repositories.get(ctx);
  expect(password).toMatch(/^[\w-]{32}$/);
  expect(printedBeforeCreate).toContain(`Password: ${password}\n`);
  expect(printedBeforeCreate).toContain('Without it, all backups in this repository are lost');
  await backup('repo add s3 s3:https://host/bucket --user id --secret-file -', 'hidden');
  expect(await backup(`repo add box sftp:me@box:/b --ssh-key ${folder}/key`)).toEqual(ends(0, 'SHA256:'));
  const shown = [
    await backup('repo ls'),
    await backup('repo ls --format json'),
    (await stored()).map(({ value }) => redactText(value)),
  ];
  expect(JSON.stringify(shown)).not.toMatch(new RegExp(`hidden|${password}`));
  expect(await backup('repo ls -q')).toEqual([0, 'nas\ns3\nbox\n']);
});

it.each(['table', 'json', '{{.Name}}', '{{.Password}}'])(
  'shows the password once with --format %s',
  async (format) => {
    await backup(`repo add nas /mnt/nas --format ${format}`);
    expect(printed.split((await repositories.get(ctx)).password)).toHaveLength(2);
  },
);

it('adds an existing repository only with its password, once, and creates none for a mistyped URL', async () => {
  places.set('/mnt/old', { id: 'a'.repeat(64), password: 'right' });
  expect(await backup('repo add old /mnt/old')).toEqual(ends(1, 'give its password with --password-file'));
  expect(printed).not.toContain('Password:');
  expect(await backup('repo add old /mnt/old --password-file - --create', 'wrong')).toEqual(
    ends(1, 'another password'),
  );
  expect(await backup('repo add old /mnt/odl --password-file -', 'right')).toEqual(
    ends(1, 'no repository at /mnt/odl'),
  );
  expect(await stored()).toEqual([]);
  expect(places.size).toBe(1);
  expect(await backup('repo add old /mnt/old --password-file -', 'right')).toEqual(ends(0, 'old\n'));
  expect(await backup('repo add two /mnt/old --password-file -', 'right')).toEqual(
    ends(1, 'already added as old'),
  );
  expect(await backup('repo add old /mnt/new')).toEqual(ends(1, 'old already exists'));
  expect(await backup('repo add own /mnt/own --password-file - --create', 'mine')).toEqual(ends(0, 'own\n'));
  expect([...places.values()].map(({ password }) => password)).toEqual(['right', 'mine']);
});

it('keeps the slow derivation of the key for a password that the user has chosen', async () => {
  await backup('repo add generated /mnt/generated');
  await backup('repo add chosen /mnt/chosen --password-file - --create', 'summer');
  expect(places.get('/mnt/generated')).toMatchObject({ hasCheapKey: true });
  expect(places.get('/mnt/chosen')).toMatchObject({ hasCheapKey: false });
});

it('changes nothing if an add is repeated, and says so; other settings are refused', async () => {
  const s3 = 'repo add s3 s3:https://host/bucket --user id --secret-file - --format json';
  expect(await backup('repo add nas /mnt/nas --format json')).toEqual(ends(0, '"isChanged": true'));
  await backup(s3, 'first');
  const before = await stored();
  expect(await backup('repo add nas /mnt/nas/ --format json')).toEqual(ends(0, '"isChanged": false'));
  expect(printed).not.toMatch(/password/i);
  expect(await backup(s3, 'first')).toEqual(ends(0, '"isChanged": false'));
  const { password } = await repositories.get(ctx);
  expect(await backup('repo add nas /mnt/nas --password-file - --create', password)).toEqual(
    ends(0, 'nothing was changed'),
  );
  for (const words of [
    s3,
    'repo add nas /mnt/nas --password-file -',
    'repo add nas /mnt/nas --limit-upload 1M',
  ])
    expect(await backup(words, 'other')).toEqual(ends(1, 'already exists with other settings'));
  // As on another host of the cluster.
  rmSync(path.join(folder, 'allowed'));
  expect(await backup('repo add nas /mnt/nas')).toEqual(ends(0, 'this host may now use it too'));
  expect(await stored()).toEqual(before);
});

it.each([
  ['Big /mnt/a', 'invalid name'],
  ['a backups', 'invalid URL'],
  ['a rclone:remote:path', 'invalid URL'],
  ['a sftp:-oProxyCommand=x@host:/a', 'invalid URL'],
  ['a rest:https://me:hidden@host/', 'contains a login'],
  ['a sftp://me:hidden@host/a', 'contains a login'],
  ['a /var/lib/openebs/x', 'belongs to the system'],
  ['a s3:https://host/bucket', 'needs --user and --secret-file'],
  ['a rest:https://host/ --user me', 'give both'],
  ['a /mnt/a --region eu', 'does not take --region'],
  ['a /mnt/a --password-file hidden', 'cannot read the file of --password-file'],
  ['a /mnt/a --password-file -', 'exactly one line'],
  ['a /mnt/a --limit-upload fast', 'bytes a second'],
])('rejects "repo add %s", and changes nothing', async (words, text) => {
  expect(await backup(`repo add ${words}`)).toEqual(ends(2, text));
  expect(printed).not.toContain('hidden');
  expect(await stored()).toEqual([]);
  expect(places.size).toBe(0);
});

it('saves a new login or URL only if it leads to the same repository', async () => {
  await backup('repo add nas /mnt/nas');
  await backup('repo add s3 s3:https://host/bucket --user id --secret-file -', 'first');
  const before = await stored();
  places.set('/mnt/other', { ...places.get('/mnt/nas')!, id: 'b'.repeat(64) });
  expect(await backup('repo update s3 --secret-file -', 'revoked')).toEqual(ends(1, 'rejects its login'));
  expect(await backup('repo update nas --url /mnt/other')).toEqual(ends(1, 'is not nas'));
  expect(await stored()).toEqual(before);
  await backup('repo update s3 --secret-file -', 'second');
  places.clear();
  await backup('repo update s3 --limit-upload 10M --default');
  expect(await repositories.get(ctx)).toMatchObject({
    credentials: { user: 'id', secret: 'second' },
    uploadLimit: 10 << 20,
  });
  expect(await backup('repo rm s3 --force')).toEqual(ends(2, 'add --yes'));
  expect(await backup('repo rm s3 --yes')).toEqual(ends(0, 'the backups stay in s3:'));
  expect(await backup('repo rm s3')).toEqual(ends(1, 'no backup repository "s3": use nas'));
});

it('removes a repository to which backups go only with --force', async () => {
  for (const name of ['first', 'named', 'cluster', 'free']) await backup(`repo add ${name} /mnt/${name}`);
  const volume = (name: string, backupSchedule: string, backupRepository: string) =>
    stub<VolumeRecord>({ name, backupSchedule, backupRepository, status: 'ready', createdAt: '' });
  volumes = [volume('db', 'daily:7', ''), volume('logs', '', 'named'), volume('cache', '', '')];
  expect(await backup('repo rm first')).toEqual(ends(1, 'first is in use by volume db: '));
  expect(await backup('repo rm named')).toEqual(ends(1, 'named is in use by volume logs: '));
  volumes = [];
  defaults = {
    schema: 1,
    backupSchedule: '',
    backupRepository: 'cluster',
    backupVerification: '',
    since: '',
  };
  expect(await backup('repo rm cluster')).toEqual(ends(1, 'in use by "docker openebs backup default"'));
  expect(await backup('repo rm -y free first')).toEqual(ends(0, 'free\nfirst\n'));
  expect(await backup('repo rm --force -y cluster')).toEqual(ends(0, 'stay in /mnt/cluster.'));
  expect(await backup('repo ls -q')).toEqual([0, 'named\n']);
});

it('lists the backups of all repositories that answer, by volume and by project', async () => {
  expect(await backup('ls')).toEqual(ends(1, 'backup repo add'));
  await backup('repo add nas /mnt/nas');
  const save = async (fields: Partial<BackupIdentity>) => {
    const identity: BackupIdentity = {
      type: 'volume',
      name: 'shop',
      lineage: 'v',
      run: 'o',
      kind: 'manual',
      ...fields,
    };
    return `${(await restic.backup(ctx, fakeRepository('nas'), { identity, files: [] })).id.slice(0, 8)}\n`;
  };
  const ids = [
    await save({}),
    await save({ name: 'db', project: 'shop' }),
    await save({ type: 'project', project: 'shop' }),
  ];
  expect(await backup('ls -q shop')).toEqual([0, ids[0]]);
  expect(await backup('ls -q --project shop')).toEqual([0, ids[2]]);
  expect(await backup('ls -q --all --project shop')).toEqual([0, ids.slice(1).join('')]);
  expect((await backup('ls'))[1]).toMatch(/\(whole project\) +shop +\S+Z +manual/);
  await backup('repo add away /mnt/away');
  const list = restic.listAll.bind(restic);
  restic.listAll = (caller, one) =>
    one.name === 'away' ? Promise.reject(new RepositoryError('unreachable', 'no answer')) : list(caller, one);
  expect(await backup('ls -q --all')).toEqual([1, `${ids.join('')}no answer\n`]);
  expect(await backup('ls -q --all --repo nas')).toEqual([0, ids.join('')]);
});

it("counts the user's files, and for a project those of all its parts", async () => {
  await backup('repo add nas /mnt/nas');
  for (const [type, paths] of [
    ['volume', ['/a', '/b']],
    ['project', ['/compose.yaml']],
  ] as const) {
    const identity = { type, name: 'shop', project: 'shop', lineage: 'v', run: 'o', kind: 'manual' } as const;
    const files = ['/openebs/description.json', ...paths].map((one) => ({ path: one, content: '' }));
    await restic.backup(ctx, fakeRepository('nas'), { identity, files });
  }
  expect(await backup('ls --all --format {{.FileCount}}')).toEqual([0, '2\n1\n']);
  expect(await backup('ls --format {{.FileCount}}')).toEqual([0, '3\n']);
});

it('lists incomplete backups with --all, and IDs in full if their beginnings are the same', async () => {
  await backup('repo add nas /mnt/nas');
  const identity: BackupIdentity = { type: 'volume', name: 'db', lineage: 'v', run: 'o', kind: 'manual' };
  const made = await restic.backup(ctx, fakeRepository('nas'), { identity, files: [] });
  const [marked, twin, lacking] = ['a'.repeat(64), 'a'.repeat(8).padEnd(64, 'b'), 'c'.repeat(64)];
  const added = [
    { ...made, id: marked, incomplete: 'marked' },
    { ...made, id: twin },
    { ...made, id: lacking, incomplete: 'lacks files' },
  ] as const;
  restic.stored = added.map((one) => ({ repository: 'nas', backup: one, data: {}, files: {} }));
  expect(await backup('ls -q')).toEqual([
    0,
    `${twin}\nnot shown: 2 incomplete backups. To list all, add --all\n`,
  ]);
  expect((await backup('ls -q --all'))[1].trim().split('\n').toSorted()).toEqual([marked, twin, 'cccccccc']);
  expect((await backup('ls --all db'))[1]).toMatch(/\(marked as incomplete\)[^]*\(lacks files\)/);
});

it('lets the host that has added a directory list it for a host without it', async () => {
  const repository = fakeRepository();
  const identity: BackupIdentity = { type: 'volume', name: 'db', lineage: 'v', run: 'o', kind: 'manual' };
  const made = await restic.backup(ctx, repository, { identity, files: [] });
  let answer: (input: unknown) => Promise<Readable>;
  const link = stub<Link>({
    serveStream(_ctx, route, handler) {
      answer = (input) =>
        handler(ctx, { from: 'n2', input: route.input.parse(input), body: Readable.from([]) });
    },
    stream: (_ctx, _node, _route, { input }) => answer(input),
  });
  const without = { listAll: () => Promise.reject(new RepositoryError('missing', 'not here')) };
  const catalog = createCatalog(ctx, stub({ node: 'n2', link, restic: stub(without), repositories }));
  createCatalog(ctx, stub({ node: repository.node, link, restic, repositories: fakeRepositories() }));
  expect(await catalog.listAll(ctx, repository)).toEqual([made]);
});

it('allows only the URLs that a command has named, and none that only a record has', async () => {
  const allowed = () => readFileSync(path.join(folder, 'allowed'), 'utf8');
  expect(await backup('repo add nas /mnt//nas/')).toEqual(ends(0, 'backup repo update nas --url /mnt/nas'));
  expect(await backup('repo add s3 s3:https://host/bucket --user id --secret-file -', 'hidden')).toEqual(
    ends(0, "backup repo update s3 --url 's3:https://host/bucket'"),
  );
  const moved = { ...(await repositories.get(ctx, 'nas')), url: '/mnt/moved' };
  places.set(moved.url, moved);
  await state.transact(ctx, {
    if: [],
    then: [{ put: backupKeys.repository('nas'), value: repositoryRecord.encode(moved) }],
  });
  await backup('repo update nas --limit-upload 1M --default');
  await backup('repo update nas --password-file -', moved.password);
  expect(allowed()).toBe('/mnt/nas\ns3:https://host/bucket\n');
  expect(await backup('repo update nas --url /mnt/moved')).toEqual([0, 'nas\n']);
  expect(allowed()).toBe('/mnt/nas\ns3:https://host/bucket\n/mnt/moved\n');
});
