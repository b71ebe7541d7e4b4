/** Jobs with the real Job.pm, as a plain process in place of a container. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  readdirSync,
  rmSync,
  statSync,
  symlinkSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import type { Ctx } from '../../src/context.js';
import { ContainerJobs, type JobOptions } from '../../src/dataplane/jobs/container-jobs.js';
import { type Job, type JobMount, MissingSourceError } from '../../src/dataplane/jobs/jobs.js';
import type { JobContainerSpec } from '../../src/docker/own-container-options.js';
import { AppError } from '../../src/errors.js';
import { createLog } from '../../src/log.js';
import { untilTrue } from '../support/eventually.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const roles = path.join(import.meta.dirname, '../../plugin/roles');

let folder: string;
let jobs: ContainerJobs;
let engine: { -readonly [Method in keyof JobOptions['engine']]: JobOptions['engine'][Method] };
let specs: JobContainerSpec[];
let calls: string[];
/** The program that starts Perl, with its first arguments. */
let launcher: [string, ...string[]];
let containers: Map<string, { readonly process: ChildProcess; readonly ended: Promise<unknown> }>;

beforeEach(() => {
  folder = mkdtempSync(path.join(tmpdir(), 'jobs-'));
  specs = [];
  calls = [];
  launcher = ['env'];
  containers = new Map();
  engine = {
    startJob(_ctx, spec) {
      specs.push(spec);
      calls.push(`start ${spec.name}`);
      const directory = path.join(folder, spec.mounts[0]!.source);
      const args = [`-I${roles}`, '-MJob', '-e', 'Job->new(shift)->run', directory];
      const [program, ...first] = launcher;
      const process = spawn(program, [...first, 'perl', ...args], { stdio: 'ignore', detached: true });
      containers.set(spec.name, { process, ended: once(process, 'exit') });
      return Promise.resolve();
    },
    // It sends no signal, so a job has to end by itself, as it must when the plugin has died.
    async removeContainer(_ctx, name) {
      await containers.get(name)?.ended;
      calls.push(`remove ${name}`);
    },
  };
  const paths = { jobs: '/jobs', view: (hostPath: string) => path.join(folder, hostPath) };
  jobs = new ContainerJobs({ engine, paths, cluster: 'c1' });
});

afterEach(() => {
  rmSync(folder, { recursive: true, force: true });
});

const shell = (script: string) => ['sh', '-c', script];
const leftovers = () => readdirSync(path.join(folder, 'jobs'));
/** Runs until SIGINT, and then leaves the file that is its argument. */
const ENDLESS =
  '$| = 1; $SIG{INT} = sub { open my $file, ">", shift @ARGV; exit }; print "up\n"; sleep 1 for 1 .. 60';
const endless = () => ['perl', '-e', ENDLESS, path.join(folder, 'interrupted')];

it.each([
  ['runs', 'checked', 0],
  ['does not run', 'other', 127],
])('%s the program if Docker has mounted the %s directory', async (_what, mounted, code) => {
  for (const name of ['checked', 'other']) mkdirSync(path.join(folder, name));
  const { dev: device, ino: inode } = statSync(path.join(folder, 'checked'), { bigint: true });
  const target = path.join(folder, mounted);
  const mounts = [{ source: '/srv/data', target, isReadOnly: false, identity: { device, inode } }];
  const end = await jobs.run(ctx, { name: 'one', command: ['touch', path.join(target, 'file')], mounts });
  expect(end.code).toBe(code);
  expect(readdirSync(target)).toEqual(code === 0 ? ['file'] : []);
});

it.runIf(process.getuid?.() === 0)(
  'lets the program read a link below a mount, but not follow it',
  async () => {
    const target = path.join(folder, 'data');
    mkdirSync(target);
    symlinkSync('../secrets', path.join(target, 'link'));
    launcher = ['unshare', '--mount', 'sh', '-ec', 'mount --bind "$0" "$0"; exec "$@"', target];
    const lines: string[] = [];
    await jobs.run(ctx, {
      name: 'one',
      command: [...shell('readlink "$0/link"; cat "$0/link/password"'), target],
      files: [{ path: path.join(folder, 'secrets/password'), content: 'hidden' }],
      mounts: [{ source: '/srv/data', target, isReadOnly: true, followsNoLinks: true }],
      onLine: (line) => lines.push(line),
    });
    expect(lines).toEqual(['../secrets']);
  },
);

it('passes command, environment and files past the engine, and returns lines and the exit code', async () => {
  const file = path.join(folder, 'secrets/a b/key');
  const lines: string[] = [];
  const end = await jobs.run(ctx, {
    name: 'one',
    command: [
      ...shell('stat -c %a "$0"; cat "$0"; printf "\\r%s\\n\\nend" "$WORD"; seq 30 >&2; exit 3'),
      file,
    ],
    environment: { WORD: 'a=ü' },
    files: [{ path: file, content: 'hidden\nvalue' }],
    onLine: (line) => lines.push(line),
  });
  expect(lines).toEqual(['600', 'hidden', 'value', 'a=ü', 'end']);
  expect(end).toEqual({ code: 3, errors: Array.from({ length: 20 }, (_, index) => String(index + 11)) });
  expect(JSON.stringify(specs)).not.toMatch(/hidden|WORD|stat/);
  expect(specs[0]).toMatchObject({ name: 'openebs-job-one', capabilities: [], hasNetwork: false });
  expect(leftovers()).toEqual([]);
});

it('passes large binary files and output unchanged', async () => {
  const content = Buffer.from(Array.from({ length: 1 << 20 }, (_, index) => index % 251));
  const file = path.join(folder, 'large');
  const chunks: Buffer[] = [];
  const onOutput = (chunk: Buffer) => chunks.push(chunk);
  await jobs.run(ctx, { name: 'one', command: ['cat', file], files: [{ path: file, content }], onOutput });
  expect(Buffer.concat(chunks).equals(content)).toBe(true);
});

it('reports a program that does not exist', async () => {
  const { code, errors } = await jobs.run(ctx, { name: 'one', command: ['no-such-program'] });
  expect(code).toBe(127);
  expect(errors.join()).toEqual(expect.stringContaining('no-such-program'));
});

it('interrupts the program when the plugin closes the connection, and waits for its end', async () => {
  const cancel = new AbortController();
  const onLine = () => {
    cancel.abort();
  };
  const run = jobs.run({ ...ctx, signal: cancel.signal }, { name: 'one', command: endless(), onLine });
  await expect(run).rejects.toMatchObject({ code: 'canceled' });
  expect(readFileSync(path.join(folder, 'interrupted'), 'utf8')).toBe('');
  expect(leftovers()).toEqual([]);
});

it('ends with the error of a listener', async () => {
  const onLine = () => {
    throw new AppError('no_space', 'full');
  };
  await expect(jobs.run(ctx, { name: 'one', command: endless(), onLine })).rejects.toMatchObject({
    code: 'no_space',
  });
  expect(existsSync(path.join(folder, 'interrupted'))).toBe(true);
});

it.each([
  ['stopped', 1, 'SIGTERM'],
  ['killed', -1, 'SIGKILL'],
] as const)('never takes a job that was %s for a success', async (_how, sign, signal) => {
  const onLine = () => process.kill(sign * containers.get('openebs-job-one')!.process.pid!, signal);
  const run = jobs.run(ctx, { name: 'one', command: endless(), onLine });
  await expect(run).rejects.toMatchObject({ code: 'unavailable' });
});

it('removes what an earlier process has left before it starts a job, and runs one name once at a time', async () => {
  mkdirSync(path.join(folder, 'jobs/openebs-job-old'), { recursive: true });
  await jobs.run(ctx, { name: 'new', command: ['true'] });
  expect(calls.splice(0)).toEqual([
    'remove openebs-job-old',
    'start openebs-job-new',
    'remove openebs-job-new',
  ]);
  await Promise.all([1, 2].map(() => jobs.run(ctx, { name: 'same', command: ['true'] })));
  expect(calls.map((call) => call.split(' ')[0])).toEqual(['start', 'remove', 'start', 'remove']);
});

it('names a directory that the host does not have', async () => {
  const cause = new Error(
    'invalid mount config for type "bind": bind source path does not exist: /mnt/my disk ',
  );
  engine.startJob = () => Promise.reject(new AppError('internal', 'cannot run', { cause }));
  await expect(jobs.run(ctx, { name: 'one', command: ['true'] })).rejects.toEqual(
    new MissingSourceError('/mnt/my disk'),
  );
  expect(leftovers()).toEqual([]);
});

it('asks for a retry if the engine does not see a volume that the plugin has mounted', async () => {
  const source = `/var/lib/docker/plugins/${'a'.repeat(64)}/propagated-mount/v123456789/data`;
  const cause = new Error(`invalid mount config for type "bind": bind source path does not exist: ${source}`);
  engine.startJob = () => Promise.reject(new AppError('internal', 'cannot run', { cause }));
  await expect(jobs.run(ctx, { name: 'one', command: ['true'] })).rejects.toMatchObject({
    code: 'unavailable',
    message: expect.stringContaining('does not see the mount of a volume'),
  });
  expect(leftovers()).toEqual([]);
});

it('runs jobs side by side in a shared container, each with its own output and exit code', async () => {
  const pipe = path.join(folder, 'pipe');
  const lines: string[] = [];
  const ends = await jobs.share(ctx, { name: 'all' }, async (shared) => {
    await shared.run(ctx, { name: 'one', command: ['mkfifo', pipe] });
    return Promise.all([
      shared.run(ctx, { name: 'one', command: ['cat', pipe], onLine: (line) => lines.push(line) }),
      shared.run(ctx, { name: 'two', command: [...shell('echo word >"$0"; echo bad >&2; exit 3'), pipe] }),
    ]);
  });
  expect(lines).toEqual(['word']);
  expect(ends).toEqual([
    { code: 0, errors: [] },
    { code: 3, errors: ['bad'] },
  ]);
  expect(calls).toEqual(['start openebs-job-all', 'remove openebs-job-all']);
  expect(leftovers()).toEqual([]);
});

it.each<[string, Partial<JobMount>, Partial<Job>, boolean]>([
  ['its directory under another path', { source: '/srv/renamed' }, {}, true],
  ['another directory under its path', { identity: { device: 0n, inode: 0n } }, {}, false],
  ['an unchecked path', { identity: undefined }, {}, false],
  ['the right to write', { isReadOnly: false }, {}, false],
  ['a volume that it lacks', { isVolume: true }, {}, false],
  ['a capability that it lacks', {}, { capabilities: ['CHOWN'] }, false],
])('decides whether a shared container runs a job that needs %s', async (_what, ofMount, ofJob, isShared) => {
  const { dev: device, ino: inode } = statSync(folder, { bigint: true });
  const mount = { source: '/srv/data', target: folder, isReadOnly: true, identity: { device, inode } };
  const lines: string[] = [];
  await jobs.share(ctx, { name: 'all', mounts: [mount] }, (shared) =>
    shared.run(ctx, {
      name: 'one',
      command: shell('echo "$from"'),
      environment: { from: '/from' },
      mounts: [{ ...mount, target: '/from', ...ofMount }],
      onLine: (line) => lines.push(line),
      ...ofJob,
    }),
  );
  expect(lines.includes(folder)).toBe(isShared);
  expect(calls.includes('start openebs-job-one')).toBe(!isShared);
});

it('interrupts the programs of a shared container after a cancellation', async () => {
  const cancel = new AbortController();
  const canceled = { ...ctx, signal: cancel.signal };
  const onLine = () => {
    cancel.abort();
  };
  const run = jobs.share(canceled, { name: 'all' }, (shared) =>
    shared.run(canceled, { name: 'one', command: endless(), onLine }),
  );
  await expect(run).rejects.toMatchObject({ code: 'canceled' });
  await untilTrue(() => existsSync(path.join(folder, 'interrupted')));
  expect(leftovers()).toEqual([]);
});

it('fails the present and the later jobs of a shared container that was killed', async () => {
  const onLine = () => process.kill(-containers.get('openebs-job-all')!.process.pid!, 'SIGKILL');
  await jobs.share(ctx, { name: 'all' }, async (shared) => {
    for (const command of [endless(), ['true']])
      await expect(shared.run(ctx, { name: 'one', command, onLine })).rejects.toMatchObject({
        code: 'unavailable',
      });
  });
  expect(leftovers()).toEqual([]);
});
