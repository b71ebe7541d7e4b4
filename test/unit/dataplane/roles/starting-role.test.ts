/** The command `wait`, between the plugin and the real Role.pm. */
import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { askRole } from '../../../../src/dataplane/roles/role-client.js';
import { ctx } from '../../../fakes/volume-host.js';

it('a role that is starting delays its answer to `wait`, answers others meanwhile, and tells when it is ready', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'role-'));
  const program = `package Slow; our @ISA = ('Role'); sub apply_spec { } sub status { () }
    sub tick { $_[0]->set_state('ready') if -e '${directory}/go' }
    package main; Role::set_spec_dir('${directory}'); Slow->new->run`;
  const env = { ...process.env, OPENEBS_IMAGE: 'image' };
  const role = spawn('perl', ['-Iplugin/roles', '-MRole', '-e', program], { env, stdio: 'ignore' });
  onTestFinished(() => {
    role.kill('SIGKILL');
    rmSync(directory, { recursive: true });
  });
  const ask = async (command: 'status' | 'wait') => (await askRole(ctx, directory, command))?.state;
  await expect.poll(() => askRole(ctx, directory, 'status')).toMatchObject({ state: 'starting' });

  const answers: string[] = [];
  await Promise.all(
    (['wait', 'status'] as const).map(async (one) => answers.push(`${one} ${String(await ask(one))}`)),
  );
  expect(answers).toEqual(['status starting', 'wait starting']);

  writeFileSync(join(directory, 'go'), '');
  expect(await Promise.all([ask('wait'), ask('wait')])).toEqual(['ready', 'ready']);
});
