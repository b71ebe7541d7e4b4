/** The small read-only mounts that a copy gets from a snapshot or a backup. */
import { expect, it } from 'vitest';
import type { SavedFile } from '../../../../src/dataplane/user-files/shapes.js';
import { treesOfFiles } from '../../../../src/services/copies/origin.js';

const TOP = '/srv/shop/conf';

function fileIn(name: string, directory: { mode: number; uid: number }): SavedFile {
  const path = `${TOP}/${name}`;
  const copy = { mode: 0o644, uid: 0, gid: 0, base64: '', directory: { ...directory, gid: 0 } };
  return { path, realPath: path, mount: TOP, copy };
}

it('gives no directory the rights of a private one below it', () => {
  const files = [
    fileIn('app.ini', { mode: 0o750, uid: 33 }),
    fileIn('ssl/public/cert', { mode: 0o755, uid: 0 }),
    fileIn('ssl/private/key', { mode: 0o700, uid: 0 }),
  ];
  for (const ordered of [files, files.toReversed()]) {
    const directories = treesOfFiles(ordered)
      .get(TOP)!
      .filter(({ entry }) => entry.type === 'directory')
      .map(({ entry }) => `${entry.name} ${entry.mode.toString(8)} ${String(entry.uid)}`);
    expect(directories.toSorted()).toEqual([
      'conf 750 33',
      'conf/ssl 755 0',
      'conf/ssl/private 700 0',
      'conf/ssl/public 755 0',
    ]);
  }
});
