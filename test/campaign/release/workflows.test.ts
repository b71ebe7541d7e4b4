/** Checks what can be checked of the workflows without GitHub. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { condaProgram, whyNoConda } from '../../support/conda.js';
import { exec } from '../../support/exec.js';

const { version } = JSON.parse(readFileSync('package.json', 'utf8')) as { version: string };

function notesOf(tag: string, date: string, more = '') {
  const folder = mkdtempSync(join(tmpdir(), 'notes-'));
  onTestFinished(() => {
    rmSync(folder, { recursive: true });
  });
  const changelog = join(folder, 'CHANGELOG.md');
  const section = `## ${version} (${date})\n- new\n${more}`;
  writeFileSync(changelog, `# Changelog\n${section}## 0.0.1 (2020-01-01)\n- old\n`);
  return exec('env', ['REPOSITORY=owner/name', 'plugin/release/notes.sh', tag, changelog]);
}

test.skipIf(whyNoConda !== null)('actionlint accepts all workflows', async () => {
  const result = await exec(await condaProgram('actionlint', '1.7.12'), []);
  expect(result).toMatchObject({ code: 0, stdout: '' });
});

test('the notes of a release are its section of the changelog', async () => {
  expect(await notesOf(`v${version}`, '2030-01-01')).toMatchObject({ code: 0, stdout: '- new\n' });
});

test('the notes link to the upgrade steps', async () => {
  const { stdout } = await notesOf(`v${version}`, '2030-01-01', '### Upgrade steps\n- rename\n');
  const link = `https://github.com/owner/name/blob/v${version}/CHANGELOG.md#upgrade-steps`;
  expect(stdout).toBe(`- new\nBefore an upgrade, read the [upgrade steps](${link}).\n`);
});

test.each([
  ['v0.0.1', '2030-01-01', 'does not match'],
  [`v${version}`, 'unreleased', 'no dated section'],
])('the release of %s (%s) fails', async (tag, date, message) => {
  const { code, stderr } = await notesOf(tag, date);
  expect(code).toBe(1);
  expect(stderr).toEqual(expect.stringContaining(message));
});
