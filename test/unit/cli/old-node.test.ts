import { expect, it } from 'vitest';
import { bundleCommand, COMMAND_ENTRY } from '../../../plugin/release/command-bundle.js';

/**
 * The script `docker-openebs` runs on the Node 20 of a host, but the types and the tests have a newer one.
 */
const NEWER_THAN_NODE_20 =
  /\b(Map\.groupBy|Object\.groupBy|Promise\.withResolvers|Promise\.try|Array\.fromAsync)[(<]/;

const { files, code } = bundleCommand([COMMAND_ENTRY]);

it('the command uses no function that Node 20 lacks', () => {
  expect(files.length).toBeGreaterThan(100);
  expect(code.split('\n').filter((line) => NEWER_THAN_NODE_20.test(line))).toEqual([]);
});

it('the command contains no package but commander', () => {
  expect(files.filter((file) => /node_modules\/(?!commander\/)/.test(file))).toEqual([]);
});
