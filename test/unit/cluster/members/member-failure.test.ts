/** A member that crashes again and again: what its container reports, and what the plugin concludes. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { findCrashLoop, isSameFailure } from '../../../../src/cluster/members/member-failure.js';
import type { RoleStatus } from '../../../../src/dataplane/roles/role-client.js';

const usual = { freeBytes: 2 ** 30, hasWorked: true };
const error = 'etcd has stopped (signal 9)';
const crashed = (fatal: string | null, more: Partial<RoleStatus> = {}): RoleStatus => ({
  role: 'etcd',
  state: 'error',
  error,
  specHash: 'g',
  image: 'i',
  crashes: 3,
  fatal,
  ...more,
});
const logged = (level: string, msg: string, error?: string) => JSON.stringify({ level, msg, error });
const restored = (index: number) =>
  logged('panic', `tocommit(${String(index)}) is out of range [lastIndex(4638)]`);

describe('a member that crashes', () => {
  // As etcd 3.5 reports these faults.
  it.each([
    [restored(4721), 'tocommit(4721) is out of range [lastIndex(4638)]'],
    [logged('fatal', 'discovery failed', 'walpb: crc mismatch'), 'walpb: crc mismatch'],
    [
      logged('panic', 'failed to open database', 'invalid database'),
      'failed to open database: invalid database',
    ],
    ['panic: cannot use none as id', 'panic: cannot use none as id'],
    ['fatal error: fault', 'fatal error: fault'],
  ])('has damaged data: %s', (fatal, shown) => {
    const failure = findCrashLoop(crashed(fatal), usual);
    expect(failure?.isDamaged).toBe(true);
    expect(failure?.cause).toContain(`(${shown})`);
  });

  it.each([
    'listen tcp 10.1.1.1:23791: bind: cannot assign requested address',
    'listen tcp 10.1.1.1:23791: bind: address already in use',
    'tls: failed to find any PEM data in certificate input',
    'open /data/member/snap/db: read-only file system',
    'write /data/member/wal/0.tmp: no space left on device',
  ])('keeps its data if the cause is on its host: %s', (reason) => {
    expect(findCrashLoop(crashed(logged('fatal', 'discovery failed', reason)), usual)).toEqual({
      cause: `etcd stops at each start (${reason})`,
      isDamaged: false,
    });
  });

  it('with a new image or new settings, has damaged data only if etcd says so', () => {
    const isDamaged = (fatal: string) =>
      findCrashLoop(crashed(fatal), { ...usual, hasWorked: false })?.isDamaged;
    expect(isDamaged(logged('fatal', 'invalid downgrade; server version is lower'))).toBe(false);
    expect(isDamaged('panic: runtime error: invalid memory address')).toBe(false);
    expect(isDamaged(restored(4721))).toBe(true);
    expect(isDamaged(logged('fatal', 'discovery failed', 'walpb: crc mismatch'))).toBe(true);
  });

  it('keeps its data if it is killed, or if the disk is full', () => {
    expect(findCrashLoop(crashed(null), usual)).toEqual({ cause: error, isDamaged: false });
    expect(findCrashLoop(crashed('fatal error: fault'), { ...usual, freeBytes: 4096 })).toMatchObject({
      isDamaged: false,
    });
  });

  it('has not failed after two crashes, or if it works again', () => {
    expect(findCrashLoop(crashed(restored(1), { crashes: 2 }), usual)).toBeNull();
    expect(findCrashLoop(crashed(restored(1), { state: 'ready' }), usual)).toBeNull();
  });

  it('has the same failure if only numbers differ', () => {
    const failureOf = (fatal: string) => findCrashLoop(crashed(fatal), usual);
    expect(isSameFailure(failureOf(restored(1)), failureOf(restored(22)))).toBe(true);
    expect(isSameFailure(failureOf(restored(1)), failureOf('fatal error: fault'))).toBe(false);
  });
});

it('the container counts crashes, keeps their reason, and is not ready between them', () => {
  const directory = mkdtempSync(join(tmpdir(), 'etcd-'));
  const line = '{"level":"panic","msg":"tocommit","stacktrace":"long"}';
  const etcd = `#!/bin/sh\n[ -e ${directory}/well ] && exec sleep 20\nprintf '%s\\n' warning '${line}' 'panic: tocommit' >&2\nexit 2\n`;
  writeFileSync(join(directory, 'etcd'), etcd, { mode: 0o755 });
  // etcd has its log and its port as soon as it runs, as before a crash at the first message of the leader.
  const program = `
    my ($role, $time) = (EtcdMember->new, 1000);
    { no warnings; *Role::say_log = sub { }; *EtcdMember::now = sub { $time }; *EtcdMember::has_log = sub { 1 };
      *EtcdMember::is_listening = sub { @_ == 3 } }
    $role->{spec} = { port => 1, formed => 'yes', arg => [] };
    my $show = sub { $time += shift; $role->tick; print Role::json({ state => $role->{state}, $role->status }), "\\n" };
    for (1 .. 3) { $show->(5); while ($role->{etcd}) { Role::nap(0.01); $role->tick } }
    open my $file, '>', '${directory}/well' or die;
    $show->($_) for 5, 10, 50;
    $role->shut_down;`;
  const { stdout, stderr } = spawnSync('perl', ['-Iplugin/roles', '-MRole', '-MEtcdMember', '-e', program], {
    encoding: 'utf8',
    env: { PATH: `${directory}:${process.env['PATH'] ?? ''}` },
  });
  rmSync(directory, { recursive: true });
  const reports = stdout
    .trim()
    .split('\n')
    .map((text) => JSON.parse(text) as RoleStatus);
  expect(reports.map(({ state, crashes }) => `${state} ${String(crashes)}`)).toEqual([
    ...['ready 0', 'ready 1', 'error 2'],
    ...['error 3', 'ready 3', 'ready 0'],
  ]);
  expect(reports[3]?.fatal).toBe('{"level":"panic","msg":"tocommit"}');
  expect(stderr).toBe(`warning\n${line}\npanic: tocommit\n`.repeat(3));
});
