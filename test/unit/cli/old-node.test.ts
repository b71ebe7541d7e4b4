import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';

/** The script `docker-openebs` runs on the Node 20 of a host, but the types and the tests have a newer one. */
const NEWER_THAN_NODE_20 =
  /\b(Map\.groupBy|Object\.groupBy|Promise\.withResolvers|Promise\.try|Array\.fromAsync)[(<]/;

it('the command uses no function that Node 20 lacks', () => {
  const cwd = join(import.meta.dirname, '../../../src/cli');
  const usesOne = (file: string) => NEWER_THAN_NODE_20.test(readFileSync(join(cwd, file), 'utf8'));
  expect(globSync('**/*.ts', { cwd }).filter(usesOne)).toEqual([]);
});
