/**
 * qemu-storage-daemon can sleep through a SIGTERM. A move out of Ceph must not hang then, and an initiator
 * must not kill it.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { exec } from '../../../support/exec.js';

const QEMU = `#!/usr/bin/perl
$SIG{TERM} = sub { exit 0 if $signals++ };
system 'echo ready > image';
sleep 1 for 1 .. 25;`;

it.each([
  ['RbdExport', `exit RbdExport::run('{}', 'image', 'off', 'true')`],
  [
    'Role',
    `my $pid = fork or exec 'qemu-storage-daemon';
    Role::nap(0.01) until -s 'image';
    exit !bless({}, 'Role')->end_child($pid, 15)`,
  ],
])('%s ends a QEMU that has missed the first signal', async (module, program) => {
  const cwd = mkdtempSync(join(tmpdir(), 'signal-'));
  onTestFinished(() => {
    rmSync(cwd, { recursive: true });
  });
  writeFileSync(join(cwd, 'qemu-storage-daemon'), QEMU, { mode: 0o755 });
  const env = { PATH: `${cwd}:${process.env['PATH'] ?? ''}`, PERL5LIB: join(process.cwd(), 'plugin/roles') };
  const result = await exec('perl', [`-M${module}`, '-e', program], { cwd, env, timeoutMs: 20_000 });
  expect(result).toMatchObject({ code: 0 });
});
