/**
 * Runs before each file of `quick`. `make test` builds while its first tests run, and names in
 * TEST_BUILD_CODE the file that gets the exit code of the build.
 */
import { existsSync, readFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';

const file = process.env['TEST_BUILD_CODE'];
if (file !== undefined) {
  const code = () => (existsSync(file) ? readFileSync(file, 'utf8').trim() : '');
  while (code() === '') await delay(200);
  if (code() !== '0') throw new Error('the build has failed: see its output after the tests');
}
