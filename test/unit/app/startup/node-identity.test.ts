import { mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { createHostPaths, type HostPaths } from '../../../../src/dataplane/host-paths.js';
import { saveNodeIdentity, loadNodeIdentity } from '../../../../src/app/startup/node-identity.js';

let directory: string;
let paths: HostPaths;
let file: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'identity-'));
  paths = createHostPaths(directory, '/mnt');
  mkdirSync(paths.view(paths.state), { recursive: true });
  file = paths.view(paths.identity);
});

afterEach(() => {
  rmSync(directory, { recursive: true });
});

const engine = (id: string) => () => Promise.resolve(id);
const unused = () => Promise.reject(new TypeError('the engine must not be asked'));

describe('the identity of a node', () => {
  it("is the engine's ID, which is read once and stored", async () => {
    const first = await loadNodeIdentity(paths, '', engine('ABCD'));
    expect(first.node).toBe('ABCD');
    expect(await loadNodeIdentity(paths, '', unused)).toEqual(first);
    expect(statSync(file).mode & 0o777).toBe(0o600);
  });

  it('is the value of NODE_ID if this setting is given', async () => {
    expect((await loadNodeIdentity(paths, 'rack-7', unused)).node).toBe('rack-7');
  });

  it('keeps its cluster when NODE_ID changes', async () => {
    const before = await loadNodeIdentity(paths, '', engine('ABCD'));
    const after = await loadNodeIdentity(paths, 'rack-7', unused);
    expect(after).toEqual({ node: 'rack-7', cluster: before.cluster, former: 'ABCD' });
    expect(await loadNodeIdentity(paths, '', unused)).toEqual(before); // until the new ID is stored
    await saveNodeIdentity(paths, after);
    expect(await loadNodeIdentity(paths, 'rack-7', unused)).toEqual({ ...after, former: null });
  });

  it.each(['', '{', '{"node":""}', '{"node":"a"}', 'null'])(
    'is never replaced if its file is damaged: %j',
    async (content) => {
      writeFileSync(file, content);
      await expect(loadNodeIdentity(paths, '', engine('OTHER'))).rejects.toThrow(
        /^\/var\/lib\/openebs\/node\.json is damaged: restore it/,
      );
      expect(readFileSync(file, 'utf8')).toBe(content);
    },
  );

  it('is not stored if the engine does not answer', async () => {
    const failing = loadNodeIdentity(paths, '', () => Promise.reject(new TypeError('no engine')));
    await expect(failing).rejects.toThrow('no engine');
    await expect(loadNodeIdentity(paths, '', engine('ABCD'))).resolves.toMatchObject({ node: 'ABCD' });
  });
});
