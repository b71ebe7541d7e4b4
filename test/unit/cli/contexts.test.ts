import { chmodSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { followContexts, writeContexts } from '../../../src/cli/contexts.js';
import { engineEndpoint, splitGlobals } from '../../../src/cli/command-line/docker-globals.js';

let directory: string;
let sockets: string;
let config: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'contexts-'));
  [sockets, config] = [join(directory, 'run'), join(directory, 'config')];
  mkdirSync(join(sockets, 'hosts'), { recursive: true });
  for (const file of ['docker.sock', 'hosts/two.sock']) writeFileSync(join(sockets, file), '');
});

afterEach(() => {
  rmSync(directory, { recursive: true });
});

/** The engine that `docker --context NAME` uses. */
function endpointOf(context: string): string {
  const { globals } = splitGlobals(['--config', config, '--context', context, 'openebs', 'ps']);
  return engineEndpoint(globals, {});
}

it('there is a context for each host and one for all, which follow the hosts of the cluster', async () => {
  await writeContexts(config, sockets);
  expect(endpointOf('openebs')).toBe(`unix://${sockets}/docker.sock`);
  expect(endpointOf('two')).toBe(`unix://${sockets}/hosts/two.sock`);
  rmSync(join(sockets, 'hosts/two.sock'));
  writeFileSync(join(sockets, 'hosts/three.sock'), '');
  expect((await writeContexts(config, sockets)).map(({ name }) => name)).toEqual(['three', 'openebs']);
  expect(() => endpointOf('two')).toThrow('cannot find the Docker context "two"');
});

it('a context that belongs to somebody else stays', async () => {
  await writeContexts(config, join(directory, 'run'));
  const other = join(directory, 'other');
  mkdirSync(join(other, 'hosts'), { recursive: true });
  for (const file of ['docker.sock', 'hosts/two.sock']) writeFileSync(join(other, file), '');
  expect(await writeContexts(config, other)).toMatchObject([{ isForeign: true }, { isForeign: true }]);
  expect(endpointOf('two')).toBe(`unix://${sockets}/hosts/two.sock`);
});

it('the plugin learns once of each folder with contexts, and only with CLUSTER_API', async () => {
  const list = join(directory, 'folders');
  await followContexts(join(directory, 'off'), join(directory, 'no-sockets'), list);
  await followContexts(config, sockets, list, directory);
  await followContexts(config, sockets, list, directory);
  expect(readFileSync(list, 'utf8')).toBe(`${config}\n`);
});

it.each(['.', 'config', 'config/contexts'])(
  'the plugin does not learn of a folder if others can change %s',
  async (open) => {
    const list = join(directory, 'folders');
    await writeContexts(config, sockets);
    chmodSync(join(directory, open), 0o777);
    await expect(followContexts(config, sockets, list, directory)).rejects.toThrow(
      `other users can change ${join(directory, open)}:`,
    );
    expect(existsSync(list)).toBe(false);
  },
);

it('without the sockets, the error says how to get them', async () => {
  rmSync(sockets, { recursive: true });
  await expect(writeContexts(config, sockets)).rejects.toThrow(
    /docker.sock does not exist: set CLUSTER_API=on/,
  );
});
