import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { writeSpec } from '../../../../src/dataplane/roles/role-directory.js';

const IMAGE = join(import.meta.dirname, '../../../../plugin/roles');

const WRITTEN_BY_PLUGIN = ['spec', 'ceph.conf'];

/** The files beside the spec that the code of the roles names. */
function notesOfRoles(): Set<string> {
  const modules = readdirSync(IMAGE).filter((file) => file.endsWith('.pm'));
  const code = modules.map((file) => readFileSync(join(IMAGE, file), 'utf8')).join('\n');
  const names = [...code.matchAll(/(?:secret_path\('|'\/spec\/|\$SPEC_DIR\/)([\w.-]+)/g)];
  return new Set(names.map(([, name]) => name!).filter((name) => !WRITTEN_BY_PLUGIN.includes(name)));
}

it('a file that a role creates neither damages its spec, nor is removed with the next spec', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'role-notes-'));
  onTestFinished(() => {
    rmSync(directory, { recursive: true });
  });
  const spec = { lines: [], secrets: { key: 'secret' } };
  const notes = [...notesOfRoles()];
  expect(notes).toEqual(expect.arrayContaining(['callers', 'ctl', 'device']));
  await writeSpec(directory, spec, 'first');
  for (const note of notes) writeFileSync(join(directory, note), 'note');
  expect(await writeSpec(directory, spec, 'first')).toEqual({ existed: true, rewritten: false });
  await writeSpec(directory, spec, 'second');
  expect(notes.filter((note) => !existsSync(join(directory, note)))).toEqual([]);
});
