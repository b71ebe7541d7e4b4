/** Which backing file a target serves after somebody has changed the files of the volume. Runs Target.pm on real files. */
import { spawnSync } from 'node:child_process';
import {
  linkSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';

let pool: string;
let notes: string;

beforeEach(() => {
  [pool, notes] = [mkdtempSync(join(tmpdir(), 'pool-')), mkdtempSync(join(tmpdir(), 'notes-'))];
  write('disk.img', 'before');
});

afterEach(() => {
  for (const directory of [pool, notes]) rmSync(directory, { recursive: true });
});

/** Writes a file with holes, as a backing file has. */
const write = (name: string, text: string) => {
  writeFileSync(join(pool, name), text);
  truncateSync(join(pool, name), 2 ** 20);
};
const move = (from: string, to: string) => {
  sh(`mv '${from}' '${to}'`);
};
const sh = (script: string) => {
  const { status, stderr } = spawnSync('sh', ['-ec', script], { cwd: pool, encoding: 'utf8' });
  expect([status, stderr]).toEqual([0, '']);
};

/** Runs Perl code with a target that admits this account, and returns its output. */
function target(account: string | null, code: string): string {
  const admit = account === null ? '' : `, admit => 'iqn.a ${account} secret-1'`;
  const program = `
    Role::set_spec_dir('${notes}'); Target::set_backing_dir('${pool}');
    my $role = Target->new;
    { no warnings; *Role::say_log = sub { } }
    $role->{spec} = { file => 'disk.img'${admit} };
    sub use_file { open $role->{data}, '+<', shift or die; $role->hold_file('${account ?? ''}') }
    ${code}`;
  const { stdout, stderr } = spawnSync('perl', ['-Iplugin/roles', '-MRole', '-MTarget', '-we', program], {
    encoding: 'utf8',
  });
  return stderr === '' ? stdout : stderr;
}

/** What the target would serve at its next start. */
const served = (account: string) =>
  target(
    account,
    `if ($role->has_lost_writes) { print 'lost writes' }
     else { open my $file, '<', $role->last_file // $role->new_file or die; print <$file> =~ /^(\\w+)/ }`,
  );
const use = (account: string) => target(account, 'use_file($role->disk)');
/** Ends tgtd as an orderly stop of the container does. */
const stop = (account: string, more = '') =>
  target(
    account,
    `use_file($role->last_file); { no warnings; *Target::stop_tgtd = sub { } }
     $role->{tgtd} = 1; $role->{admitted} = { user => '${account}' }; ${more} $role->shut_down`,
  );

it('an initiator keeps its file if somebody replaces, moves or deletes disk.img', () => {
  use('u-1');
  write('new', 'older');
  for (const change of ['mv new disk.img', 'mv disk.img away', 'rm -f disk.img']) {
    sh(change);
    expect(served('u-1'), change).toBe('before');
    expect(served('u-2'), change).toContain('was replaced, moved or deleted while containers used it');
  }
  sh('ln -f used-*.img disk.img');
  expect(served('u-2')).toBe('before');
});

it('a restored file is served at once if nobody uses the volume', () => {
  use('u-1');
  target(null, '$role->release_file');
  expect(readdirSync(pool)).toEqual(['disk.img']);
  write('new', 'restored');
  move('new', 'disk.img');
  expect(served('u-2')).toBe('restored');
});

it.each([
  ['the directory is replaced by a copy', 'cp -a . ../copy-$$; rm -f *; mv ../copy-$$/* .; rmdir ../copy-$$'],
  [
    'both names are deleted, and an older file is restored',
    'echo older >new; rm disk.img used-*; mv new disk.img',
  ],
])('an initiator is rejected if %s', (_what, change) => {
  use('u-1');
  sh(change);
  expect(served('u-1')).toBe('lost writes');
  expect(served('u-2')).not.toContain('lost');
});

it('if the initiator was rejected because of another file, the next one waits until somebody has decided', () => {
  use('u-1');
  expect(target('u-1', '$role->note_outdated')).toBe('');
  expect(served('u-2')).toBe('before');
  sh('cp disk.img new; rm disk.img used-*; mv new disk.img');
  target('u-1', '$role->note_outdated');
  expect(served('u-2')).toContain('lacks the last writes');
  sh('rm outdated');
  expect(served('u-2')).toBe('before');
});

it('an initiator is rejected if the file has changed while its target was stopped', () => {
  use('u-1');
  stop('u-1');
  expect(served('u-1')).toBe('before');
  const older = statSync(join(pool, 'disk.img')).mtimeMs / 1000 - 60;
  utimesSync(join(pool, 'disk.img'), older, older);
  expect(served('u-1')).toBe('lost writes');
});

it('an initiator is rejected if the file has changed long after its target was killed', () => {
  use('u-1');
  const at = (seconds: number) => {
    const time = Date.now() / 1000 + seconds;
    utimesSync(join(pool, 'disk.img'), time, time);
    return served('u-1');
  };
  writeFileSync(join(notes, 'writer'), 'u-1\n');
  expect([at(-600), at(10), at(60)]).toEqual(['before', 'before', 'lost writes']);
});

it('an initiator is rejected if a copy of the whole disk has taken the place of the disk', () => {
  use('u-1');
  const [account, boot, inode, device] = readFileSync(join(notes, 'served'), 'utf8').trim().split(' ');
  expect(device).toBe(String(statSync(pool).dev));
  writeFileSync(join(notes, 'served'), [account, boot, inode, Number(device) + 1].join(' '));
  expect(served('u-1')).toBe('lost writes');
});

it('a target reports no file while it serves one that has no name any more', () => {
  const files = `for (0, 1) { print '[', $role->identity, ']'; system 'rm -f ${pool}/*; echo other >${pool}/disk.img' }`;
  const program = `use_file($role->disk); ${files}`;
  const { dev, ino } = statSync(join(pool, 'disk.img'));
  expect(target('u-1', program)).toBe(`[${String(dev)}:${String(ino)}][]`);
});

it('an initiator is not rejected while the disk of the pool is not mounted', () => {
  use('u-1');
  sh('mkdir ../hidden-$$; mv * ../hidden-$$; ln -s ../hidden-$$ hidden');
  expect(target('u-1', "print $role->has_lost_writes ? 'lost' : 'waits'")).toBe('waits');
  sh('mv hidden/* .; rmdir "$(readlink hidden)"; rm hidden');
  expect(served('u-1')).toBe('before');
});

it('a local initiator that has stopped before its target does not use the file any more', () => {
  const local =
    "$role->{spec}{local} = 'yes'; $role->{tgt} = bless {}, 'Fake'; sub Fake::connections { return () }";
  target('u-1', `${local}; use_file($role->disk)`);
  stop('u-1', `${local};`);
  expect(readdirSync(pool)).toEqual(['disk.img']);
  write('new', 'restored');
  move('new', 'disk.img');
  expect(served('u-1')).toBe('restored');
});

it('a target notices programs that write to its file, but not those that read it', () => {
  const program = `use_file($role->disk);
    for my $command ('cp disk.img copy', 'mv copy disk.new', 'cat disk.img >/dev/null', 'cp disk.new disk.img', 'true') {
      system "cd ${pool}; $command"; print $role->is_overwritten ? 'written ' : 'unchanged ';
    }`;
  expect(target('u-1', program).trim().split(' ')).toEqual([
    ...['unchanged', 'unchanged', 'unchanged'],
    ...['written', 'unchanged'],
  ]);
});

it('a target watches its file only while an initiator may use it, and never that of a thick volume', () => {
  const watches = "print $role->{watch} ? 'watched ' : 'unwatched '";
  const program = `use_file($role->disk); ${watches}; $role->release_file; ${watches};
    $role->{spec}{thick} = 'yes'; use_file($role->disk); ${watches}`;
  expect(target('u-1', program)).toBe('watched unwatched unwatched ');
});

it('a copy of the second name, for example from a backup, does not count', () => {
  linkSync(join(pool, 'disk.img'), join(pool, 'used-7.img'));
  write('new', 'restored');
  move('new', 'disk.img');
  expect(served('u-1')).toBe('restored');
});
