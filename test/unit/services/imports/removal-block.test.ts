/** The block of docs/volumes.md that deletes an original. campaign/moves/import.test.ts has a real engine. */
import { spawnSync } from 'node:child_process';
import { expect, it } from 'vitest';
import { blockOf } from '../../../support/pages.js';

it.each([
  ['deletes the directory', '/my disk/.openebs-originals/a', 0, 'rm|-r|/my disk/.openebs-originals/a|'],
  ["deletes nothing if the volume is the user's own", '/srv/data', 0, ''],
  ['deletes nothing if the volume shows no directory', '', 0, ''],
  ['deletes nothing if the volume is in use', '/var/lib/openebs-originals/a', 1, ''],
])('%s', (_, device, codeOfRemoval, asRoot) => {
  const script = `
    docker() { if [ "$1" = inspect ]; then echo '${device}'; else return ${String(codeOfRemoval)}; fi; }
    sudo() { printf '%s|' "$@"; }
    ${blockOf('volumes#bring-your-data', 'volume rm')}`;
  const result = spawnSync('sh', ['-c', script], { encoding: 'utf8' });
  expect(result).toMatchObject({ stdout: asRoot, status: codeOfRemoval });
});
