/** The block of docs/volumes.md that deletes an original. campaign/moves/import.test.ts has a real engine. */
import { spawnSync } from 'node:child_process';
import { expect, it } from 'vitest';
import { blockOf } from '../../../support/pages.js';

it.each([
  ['deletes the directory', '/kept/my data', 0, 'rm|-r|/kept/my data|'],
  ['deletes nothing if the volume shows no directory', '', 0, ''],
  ['deletes nothing if the volume is in use', '/kept/data', 1, ''],
])('%s', (_, device, codeOfRemoval, asRoot) => {
  const script = `
    docker() { if [ "$1" = inspect ]; then echo '${device}'; else return ${String(codeOfRemoval)}; fi; }
    sudo() { printf '%s|' "$@"; }
    ${blockOf('volumes#bring-your-data', 'volume rm')}`;
  const result = spawnSync('sh', ['-c', script], { encoding: 'utf8' });
  expect(result).toMatchObject({ stdout: asRoot, status: codeOfRemoval });
});
