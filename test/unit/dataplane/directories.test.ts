import { execFileSync } from 'node:child_process';
import { chmod, mkdir, mkdtemp, readdir, rm, stat, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { makeDirectories } from '../../../src/dataplane/directories.js';
import { createHostPaths, type HostPaths } from '../../../src/dataplane/host-paths.js';
import { backingDirectory } from '../../../src/dataplane/pools/file/layout.js';
import { createLog } from '../../../src/log.js';

let top: string;
let paths: HostPaths;
let logged: string[];
const make = () =>
  makeDirectories(
    {
      log: createLog('error', { write: (line: string) => void logged.push(line) }),
      signal: new AbortController().signal,
      requestId: 'test',
    },
    paths,
  );

beforeEach(async () => {
  logged = [];
  top = await mkdtemp(path.join(tmpdir(), 'directories-'));
  // `own` stands for the plugin's own files, which are outside of the host's tree.
  await mkdir(path.join(top, 'host/var/lib'), { recursive: true });
  await mkdir(path.join(top, 'own'));
  paths = createHostPaths(path.join(top, 'host'), path.join(top, 'mnt'));
});

afterEach(async () => {
  await rm(top, { recursive: true });
});

describe("the plugin's directories", () => {
  it('are created, and closed for other users', async () => {
    await mkdir(paths.view(paths.state), { mode: 0o755 });
    await chmod(paths.view(paths.state), 0o755);
    await mkdir(paths.view(paths.cache));
    await make();
    for (const directory of [paths.state, paths.containers, paths.cache, paths.pool('default')])
      expect((await stat(paths.view(directory))).mode & 0o777, directory).toBe(0o700);
    await make();
    expect(logged).toEqual([]);
  });

  it('return to root with all files if somebody has run "chown -R"', async () => {
    await make();
    const file = path.join(paths.view(paths.containers), 'spec');
    await writeFile(file, '');
    execFileSync('chown', ['-R', '1000', paths.view(paths.state)]);
    await make();
    expect((await stat(file)).uid).toBe(0);
    expect(logged).toEqual([]);
  });

  it('return to root also if they belong to a service, or lie deeper in the state directory', async () => {
    paths = createHostPaths(path.join(top, 'host'), path.join(top, 'mnt'), undefined, ['audits']);
    const directories = [path.join(paths.state, 'audits'), paths.pins].map(paths.view);
    for (const directory of directories) await mkdir(directory, { recursive: true });
    execFileSync('chown', ['-R', '1000', paths.view(paths.state)]);
    await make();
    for (const directory of directories) expect((await stat(directory)).uid, directory).toBe(0);
  });

  it('keep the owners of files that somebody else has put there', async () => {
    await make();
    const files = [path.join(paths.state, 'rescued'), path.join(paths.pool('default'), 'v000000000/rescued')];
    for (const file of files) await mkdir(paths.view(file), { recursive: true });
    const other = backingDirectory(paths, { pool: 'default', volumeId: 'v111111111' });
    await mkdir(paths.view(other));
    execFileSync('chown', ['999', ...[...files, other, paths.cache].map(paths.view)]);
    await make();
    for (const file of files) expect((await stat(paths.view(file))).uid, file).toBe(999);
    for (const file of [other, paths.cache]) expect((await stat(paths.view(file))).uid, file).toBe(0);
  });

  it.each(['../../own', 'missing'])(
    'are rejected if a symbolic link leads outside of /host: %s',
    async (to) => {
      const target = to === 'missing' ? '/somewhere/else' : path.join(top, 'own');
      await symlink(target, paths.view(paths.state));
      await expect(make()).rejects.toThrow('/var/lib/openebs is a symbolic link');
      expect(await readdir(path.join(top, 'own'))).toEqual([]);
    },
  );

  it('can be behind a symbolic link that stays below /host', async () => {
    await mkdir(path.join(top, 'host/var/lib/disk'));
    await symlink('disk', paths.view(paths.state));
    await make();
    expect(await readdir(path.join(top, 'host/var/lib/disk'))).toContain('pools');
  });

  it('do not include a pool that is a link to a directory whose mounts the plugin does not follow', async () => {
    await make();
    await mkdir(path.join(top, 'host/var/lib/disk'));
    await rm(paths.view(paths.pool('default')), { recursive: true });
    await symlink('../../disk', paths.view(paths.pool('default')));
    await make();
    expect(logged.join()).toContain('pools/default is a symbolic link');
  });

  it('are rejected if there is a file in their place, and the error names it', async () => {
    await writeFile(paths.view(paths.state), '');
    await expect(make()).rejects.toThrow(/cannot use \/var\/lib\/openebs/);
  });

  it('are usable without the default pool, whose problem is only logged', async () => {
    await make();
    await rm(paths.view(paths.pool('default')), { recursive: true });
    await symlink('/somewhere/else', paths.view(paths.pool('default')));
    await make();
    expect(logged.join()).toContain('pools/default is a symbolic link');
  });
});
