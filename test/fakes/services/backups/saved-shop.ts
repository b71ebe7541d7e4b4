/** The project `shop` in a real directory, and its backup, which has `saved` where the host has `newer`. */
import * as fs from 'node:fs';
import { tmpdir, userInfo } from 'node:os';
import { basename, dirname, join, relative, resolve } from 'node:path';
import { onTestFinished } from 'vitest';
import { DIRECTORY_FILE, PROJECT_FILE } from '../../../../src/services/backups/format.js';
import type { RestoreCluster } from './restore-cluster.js';

export const RESTORE_SHOP = '--project shop --files replace --yes';
export const SECRET = 'PASSWORD=saved';

/** The backup leaves `data/cache` out. */
export const PRESENT_SHOP = {
  '.env': 'newer',
  'data/file': 'newer',
  'data/cache/file': 'newer',
  'uploads/file': 'newer',
};
export const RESTORED_SHOP = {
  '.env': SECRET,
  '.env.kept': 'newer',
  'compose.yaml': SECRET,
  'data/file': 'saved',
  'data/cache/file': 'newer',
  'data.kept/file': 'newer',
  'mail/file': 'saved',
  'uploads.kept/file': 'newer',
};

/**
 * Its volumes `rows` and `uploads` are missing. Returns its directory.
 * @param mountPaths where volumes were mounted, relative to that directory
 * @param nested more directories with a backup of their own
 */
export async function saveShop(
  cluster: RestoreCluster,
  mountPaths: Record<string, string> = { uploads: 'uploads' },
  nested: readonly string[] = [],
): Promise<string> {
  const directory = fs.realpathSync(fs.mkdtempSync(join(tmpdir(), 'restore-')));
  onTestFinished(() => {
    fs.rmSync(directory, { recursive: true });
  });
  for (const [name, text] of Object.entries(PRESENT_SHOP)) {
    fs.mkdirSync(dirname(join(directory, name)), { recursive: true });
    fs.writeFileSync(join(directory, name), text);
  }
  const volumes = ['rows', 'uploads'];
  for (const name of volumes) await cluster.backUp({ name, project: 'shop' });
  const saved = ['data', 'mail', ...nested];
  for (const name of saved.map((key) => basename(key)))
    await cluster.backUp({ type: 'directory', name, project: 'shop' }, {}, DIRECTORY_FILE);
  const placeOf = (key: string, backup?: string) => ({
    kind: 'directory',
    source: join(directory, key),
    key,
    backup,
    mounts: [],
    isLeftOut: backup === undefined,
    stopsForBackup: false,
  });
  const mounted = Object.entries(mountPaths).map(([volume, path]) => ({
    ...placeOf(resolve(directory, path)),
    kind: 'volume',
    source: volume,
    isLeftOut: false,
  }));
  const rights = { mode: 0o755, uid: userInfo().uid, gid: userInfo().gid };
  const copy = { ...rights, base64: btoa(SECRET), directory: rights };
  const paths = ['compose.yaml', '.env'].map((name) => join(directory, name));
  const source = { directory, files: paths.slice(0, 1), envFiles: [] };
  const files = paths.map((path) => ({ path, realPath: path, copy }));
  const description = {
    host: 'old',
    configuration: { source, files, services: null, volumes },
    images: [],
    volumes,
    objects: { containers: [], networks: [], volumes: [] },
    places: [...saved.map((key) => placeOf(key, basename(key))), placeOf('data/cache'), ...mounted],
    lineage: 'a'.repeat(32),
  };
  await cluster.backUp({ type: 'project', name: 'shop', project: 'shop' }, description, PROJECT_FILE);
  return directory;
}

/** Returns the content of each file by its path. A name that a restore has set aside ends with `.kept`. */
export function filesIn(directory: string): Record<string, string> {
  const found = fs.readdirSync(directory, { recursive: true, withFileTypes: true });
  const paths = found.filter((one) => one.isFile()).map(({ name, parentPath }) => join(parentPath, name));
  const nameOf = (path: string) => relative(directory, path).replace(/\.before-restore-\d+-\d+/, '.kept');
  return Object.fromEntries(paths.map((path) => [nameOf(path), fs.readFileSync(path, 'utf8')]));
}
