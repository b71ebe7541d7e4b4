/**
 * Which file an initiator gets after somebody has changed the files of its volume. Runs the real targets and
 * Target.pm, without tgtd.
 */
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import { createHostPaths, type HostPaths } from '../../../../src/dataplane/host-paths.js';
import type { RoleStatus } from '../../../../src/dataplane/roles/role-client.js';
import type { RoleContainer, RoleContainers } from '../../../../src/dataplane/roles/role-container.js';
import { specText } from '../../../../src/dataplane/roles/role-directory.js';
import { raiseGeneration } from '../../../../src/dataplane/pools/file/generation.js';
import { markOverwritten } from '../../../../src/dataplane/pools/file/identity.js';
import { backingDirectory } from '../../../../src/dataplane/pools/file/layout.js';
import { createTargets } from '../../../../src/dataplane/vsm/container-targets.js';
import type { Targets, TargetSpec } from '../../../../src/dataplane/vsm/targets.js';
import { AppError } from '../../../../src/errors.js';
import { createLog } from '../../../../src/log.js';
import { poolMounter } from '../../../fakes/mounter.js';
import { sampleOf } from '../../../support/exhaustive.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const replica = {
  pool: 'default',
  volumeId: 'vdb0000000',
  sizeBytes: 2 ** 20,
  generation: 1,
  isThick: false,
};
const bootId = readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim();
const LOST = 'the initiator is rejected';

let root: string;
let paths: HostPaths;
let data: string;
let role: string;
let targets: Targets;
/** Of the last start of the target. */
let status: RoleStatus | null;

const sh = (script: string) => execFileSync('sh', ['-ec', script], { cwd: data, encoding: 'utf8' }).trim();
const write = (name: string, text: string) => sh(`echo ${text} >${name}; truncate -s 1M ${name}`);

/**
 * Starts the target with its last spec, as the engine does without the plugin. `then`: Perl code that runs
 * afterwards.
 */
function restart(then = ''): RoleStatus {
  const program = `
    Role::set_spec_dir('${role}'); Target::set_backing_dir('${data}');
    my $role = Target->new;
    { no warnings; *Role::say_log = *Target::stop_tgtd = sub { }; sub Tgt::Fake::connections { return () }
      *Target::start = sub {
        $role->check_file;
        open $role->{data}, '+<', $role->path or die;
        @{$role}{qw(tgtd tgt opened)} = (1, bless({}, 'Tgt::Fake'), $role->name);
        my ($iqn, $user) = split / /, $role->{spec}{admit} // '';
        if ($user) { $role->record_use($user); $role->{admitted} = { iqn => $iqn, user => $user } }
        $role->set_state('ready');
      } }
    eval { $role->apply_spec; 1 } or $role->set_error($@);
    ${then};
    $role->tell_status(*STDOUT);`;
  const answer = execFileSync('perl', ['-Iplugin/roles', '-MRole', '-MTarget', '-we', program], {
    encoding: 'utf8',
  });
  status = JSON.parse(answer) as RoleStatus;
  return status;
}

function applySpec(_ctx: Ctx, { spec }: RoleContainer): Promise<RoleStatus> {
  writeFileSync(join(role, 'spec'), specText(spec, '0a'));
  const now = restart();
  return now.state === 'ready'
    ? Promise.resolve(now)
    : Promise.reject(new AppError('unavailable', now.error));
}

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'identity-'));
  paths = createHostPaths(root, '/mnt');
  data = paths.view(backingDirectory(paths, replica));
  role = paths.view(paths.container('openebs-target-vdb0000000'));
  for (const directory of [data, role]) mkdirSync(directory, { recursive: true });
  write('disk.img', 'before');
  status = null;
  const roles = {
    ensure: applySpec,
    updateSpec: applySpec,
    recreate: applySpec,
    observe: () => Promise.resolve({ status }),
    readRoleFile: (_name: string, file: string) =>
      Promise.resolve(existsSync(join(role, file)) ? readFileSync(join(role, file), 'utf8') : null),
    // These tests reach no other method.
  } as unknown as RoleContainers;
  const mounter = poolMounter;
  targets = createTargets({
    roles,
    paths,
    mounter,
    bootId,
    image: 'i',
    cluster: 'c',
    drainSeconds: 1,
    recordsAreCurrent: () => true,
  });
});

afterEach(() => {
  rmSync(root, { recursive: true });
});

function specOf(account: string | null, changes: Partial<TargetSpec> = {}): TargetSpec {
  const admit =
    account === null ? null : { initiatorIqn: 'iqn.a', chapUser: account, chapSecret: 's', epoch: 1 };
  return {
    ...replica,
    volume: 'db',
    iqn: 'iqn.v',
    address: '127.0.0.1',
    port: 1,
    admit,
    isDirect: false,
    isLocal: false,
    ...changes,
  };
}

/**
 * Restarts the target, and lets the plugin admit this account. Returns the first word of the file that it
 * gets, or the error.
 */
async function serve(account: string, changes: Partial<TargetSpec> = {}): Promise<string> {
  if (status !== null) restart();
  try {
    await targets.ensure(ctx, specOf(account, changes));
    return sh(`head -1 ${status?.opened ?? ''}`);
  } catch (reason) {
    const { lostAccount } = await targets.observe(ctx, replica);
    return lostAccount === account ? LOST : AppError.from(reason).message;
  }
}

it.each(sampleOf(['mv new disk.img', 'mv disk.img away', 'rm disk.img']))(
  'after "%s", an initiator keeps its file, also without the plugin, and the next one waits for a decision',
  async (change) => {
    await serve('u-1');
    write('new', 'older');
    sh(change);
    expect(sh(`head -1 ${restart().opened ?? ''}`)).toBe('before');
    expect(await serve('u-1')).toBe('before');
    expect(await serve('u-2')).toContain('while containers used it');
    // The refusal has also ended the admission of the first one.
    expect(restart()).toMatchObject({ state: 'error', account: null });
    sh('ln -f used-*.img disk.img');
    expect(await serve('u-2')).toBe('before');
  },
);

it('an initiator keeps its file if somebody takes the second name away', async () => {
  await serve('u-1');
  sh('rm used-*');
  expect(await serve('u-1')).toBe('before');
  expect(status?.opened).toMatch(/^used-/);
});

it('a restored file is served at once if nobody uses the volume', async () => {
  await serve('u-1');
  await targets.ensure(ctx, specOf(null));
  expect(sh('ls')).toBe('disk.img');
  write('new', 'restored');
  sh('mv new disk.img');
  expect(await serve('u-2')).toBe('restored');
});

it.each([
  ['the directory is replaced by a copy', 'cp -r . ../copy; rm -f *; mv ../copy/* .'],
  ['both names are deleted, and a copy is restored', 'cp disk.img new; rm disk.img used-*; mv new disk.img'],
])('if %s, the initiator is rejected, and the next one waits for a decision', async (_what, change) => {
  await serve('u-1');
  sh(change);
  expect(restart().state).toBe('error');
  expect(await serve('u-1')).toBe(LOST);
  expect(await serve('u-2')).toContain('lacks the last writes');
  sh('rm outdated');
  expect(await serve('u-2')).toBe('before');
});

it('an initiator is rejected if the file has changed while its target was stopped', async () => {
  await serve('u-1');
  restart('$role->shut_down');
  expect(await serve('u-1')).toBe('before');
  restart('$role->shut_down');
  sh('touch -d "-1 minute" disk.img');
  expect(await serve('u-1')).toBe(LOST);
  expect(await serve('u-2')).toContain('lacks the last writes');
});

it.each(sampleOf([false, true]))(
  'a file that is a second older than at the stop of its target needs a decision (thick: %s)',
  async (isThick) => {
    await serve('u-1', { isThick });
    restart('$role->shut_down');
    sh('touch -r disk.img -d "-1 second" disk.img');
    expect(await serve('u-1', { isThick })).toBe(LOST);
    expect(await serve('u-2', { isThick })).toContain('lacks the last writes');
  },
);

it('an initiator keeps a thick file that the plugin has allocated again while its target was stopped', async () => {
  await serve('u-1', { isThick: true });
  restart('$role->shut_down');
  sh('touch -d "1 minute" disk.img');
  expect(await serve('u-1', { isThick: true })).toBe('before');
});

it.each(sampleOf([false, true]))(
  'a backup that gets the inode number of the deleted file is another file (local: %s)',
  async (isLocal) => {
    await serve('u-1', { isLocal });
    const former = sh('stat -c %i disk.img');
    sh('cp -p disk.img new; rm disk.img used-*; mv new disk.img');
    // Not every file system reuses the number, so the record gets the new one instead.
    sh(`sed -i "s/ ${former} / $(stat -c %i disk.img) /" ${role}/served`);
    expect(await serve('u-1', { isLocal })).toBe(LOST);
    expect(await serve('u-2', { isLocal })).toContain('lacks the last writes');
  },
);

/**
 * Puts a copy in the place of the directory, which the running target keeps. Its last write was at the time
 * that `changed` prints.
 */
function replaceDirectory(copy: string, changed = 'stat -c %Y ../away/disk.img'): void {
  sh(`${copy} . ../copy; mkdir ../away; mv * ../away; mv ../copy/* .`);
  status = { ...status!, changed: Number(sh(changed)) };
}

it.each([
  { copy: 'cp -a', changed: undefined, result: 'before' },
  { copy: 'cp -a', changed: 'expr $(stat -c %Y disk.img) - 1', result: 'lacks the last writes' },
  { copy: 'cp -a', changed: 'expr $(stat -c %Y disk.img) + 1', result: 'lacks the last writes' },
  { copy: 'cp -r', changed: 'stat -c %Y disk.img', result: 'lacks the last writes' },
])(
  'after "$copy" of the directory of a running target that wrote last at "$changed": $result',
  async ({ copy, changed, result }) => {
    await serve('u-1');
    replaceDirectory(copy, changed);
    await expect(targets.recreate(ctx, specOf('u-1'))).rejects.toThrow('may be lost');
    expect(await serve('u-2')).toContain(result);
  },
);

it('a target keeps the former directory for as long as the older one cannot be marked', async () => {
  await serve('u-1');
  replaceDirectory('cp -r');
  const before = status;
  sh('mkdir outdated');
  await expect(targets.recreate(ctx, specOf('u-1'))).rejects.toThrow('outdated');
  expect(status).toBe(before);
  sh('rmdir outdated');
  await expect(targets.recreate(ctx, specOf('u-2'))).rejects.toThrow('lacks the last writes');
});

it('an absurd generation does not get into the records', async () => {
  sh('echo 999999999999999 >generation');
  const generation = await raiseGeneration(paths, replica);
  expect(generation).toBe(2);
  expect(await serve('u-1', { generation })).toBe('before');
});

it('a complete copy that was made while the target was stopped needs no decision', async () => {
  await serve('u-1');
  restart('$role->shut_down');
  sh('cp -a . ../copy; rm -f *; mv ../copy/* .');
  expect(await serve('u-1')).toEqual(LOST);
  expect(await serve('u-2')).toBe('before');
});

it.each([
  { seconds: -600, isThick: false, result: 'before' },
  { seconds: 10, isThick: false, result: 'before' },
  { seconds: 600, isThick: false, result: LOST },
  { seconds: 600, isThick: true, result: 'before' },
])(
  'a file that has changed $seconds s after its target was killed (thick: $isThick): $result',
  async ({ seconds, isThick, result }) => {
    await serve('u-1', { isThick });
    sh(`touch ${role}/writer; touch -r ${role}/writer -d "${String(seconds)} seconds" disk.img`);
    expect(await serve('u-1', { isThick })).toBe(result);
  },
);

it('an initiator is rejected if a copy of the whole disk has taken the place of the disk', async () => {
  await serve('u-1');
  const [account, boot, inode, device] = readFileSync(join(role, 'served'), 'utf8').trim().split(' ');
  expect(device).toBe(String(statSync(data).dev));
  writeFileSync(join(role, 'served'), `${[account, boot, inode, Number(device) + 1].join(' ')}\n`);
  expect(await serve('u-1')).toBe(LOST);
});

it('a target reports no file while it serves one that has no name any more', async () => {
  await serve('u-1');
  const { dev, ino } = statSync(join(data, 'disk.img'));
  expect(status?.file).toBe(`${String(dev)}:${String(ino)}`);
  expect(restart(`system 'rm -f ${data}/*; echo other >${data}/disk.img'`).file).toBe('');
});

it('an initiator is not rejected while the disk of the pool is not mounted', async () => {
  await serve('u-1');
  sh('mkdir ../hidden; mv * ../hidden');
  expect(await serve('u-1')).toContain('is missing from its pool');
  sh('mv ../hidden/* .');
  expect(await serve('u-1')).toBe('before');
});

it('a local initiator that has stopped before its target does not use the file any more', async () => {
  await serve('u-1', { isLocal: true });
  restart('$role->shut_down');
  expect(sh('ls')).toBe('disk.img');
  write('new', 'restored');
  sh('mv new disk.img');
  expect(await serve('u-1', { isLocal: true })).toBe('restored');
});

it('a copy of the second name, for example from a backup, does not count', async () => {
  sh('ln disk.img used-7.img');
  write('new', 'restored');
  sh('mv new disk.img');
  expect(await serve('u-1')).toBe('restored');
});

it('a write of another program rejects the initiator and the next ones, until the data is replaced on purpose', async () => {
  await serve('u-1');
  await markOverwritten(paths, replica);
  expect((await targets.observe(ctx, replica)).lostAccount).toBe('u-1');
  await targets.ensure(ctx, specOf(null));
  expect(await serve('u-2')).toContain('another program has written');
  write('new', 'snapshot');
  sh('mv new disk.img');
  const generation = await raiseGeneration(paths, replica);
  expect(await serve('u-2', { generation })).toBe('snapshot');
});

it('a target serves data that is ahead of the records, but no earlier generation, also without the plugin', async () => {
  sh('echo 3 >generation');
  expect(await serve('u-1')).toBe('before');
  expect(await serve('u-1', { generation: 3 })).toBe('before');
  sh('echo 2 >generation');
  expect(restart().error).toContain('older than its record');
});

it.each(sampleOf(['echo 1 >generation', 'rm -f generation', 'echo damaged >generation']))(
  'a copy from before a growth (%s) is refused, and the command in the error makes it usable',
  async (change) => {
    sh(change);
    const grown = { generation: 2, sizeBytes: 2 ** 21 };
    const [, remedy = ''] = /of generation 1, .* run "(.*)"$/.exec(await serve('u-1', grown)) ?? [];
    sh(remedy.replaceAll('/var/lib/openebs', paths.view(paths.state)));
    expect(await serve('u-1', grown)).toBe('before');
  },
);

it('a backing file alone from before a growth is refused, and the command in the error makes it usable', async () => {
  const grown = { generation: 2, sizeBytes: 2 ** 21 };
  sh('echo 2 >generation');
  const [, remedy = ''] = /bytes instead of 2097152.* run "(.*)"$/.exec(await serve('u-1', grown)) ?? [];
  sh(remedy.replaceAll('/var/lib/openebs', paths.view(paths.state)));
  expect(await serve('u-1', grown)).toBe('before');
});

it('the error offers no way to use a truncated file of a volume that has never grown', async () => {
  expect(await serve('u-1', { sizeBytes: 2 ** 21 })).toMatch(/bytes instead of .* then restore the file$/);
});

it('a link that the target has put in place of a marker is not written through', async () => {
  sh('echo secret >../other; ln -s ../other overwritten');
  await expect(markOverwritten(paths, replica)).rejects.toThrow();
  expect(sh('cat ../other')).toBe('secret');
});
