/**
 * Creates a later version of the built plugin, to test upgrades. It has another version number, also in its
 * command, another data-plane image, and an additional line in the specs of role containers. A cached
 * registry contains both versions.
 */
import { existsSync, mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { readPackedImage } from '../../src/docker/own-image.js';
import { buildCephClient } from './ceph-client.js';
import { execOk } from './exec.js';
import { startLabHost } from './lab.js';
import { cached, hashOf } from './cache.js';
import {
  copyTree,
  pluginFolder,
  pluginHash,
  registryStorage,
  repository,
  startRegistry,
  upload,
} from './lab-seed.js';

export const laterVersion = '99.0.0';
export const laterImage = 'openebs/dataplane:later';
export const laterCephImage = 'openebs/ceph:later';
export const laterCephFile = 'later.image';
/** Name of the later version in the test registry, for `docker plugin upgrade`. */
export const laterName = '127.0.0.1:5000/openebs:later';

/** Returns the storage of a registry that contains `registryName` and `laterName`. */
export async function registryWithLater(): Promise<string> {
  const startBare = (name: string) => startLabHost({ name, images: false });
  const first = await registryStorage(startBare);
  const later = await laterArchive();
  return cached(
    'lab-later-registry',
    hashOf(await pluginHash(), readFileSync(import.meta.filename, 'utf8')),
    async (folder) => {
      await copyTree(first, folder);
      const host = await startBare('later');
      try {
        const registry = await startRegistry(host, folder);
        await upload(host, later, 'later');
        await registry.stop();
      } finally {
        await host.close();
      }
    },
  );
}

/** Returns the later version as packed in a release archive, for `docker openebs install`. */
export function laterArchive(): Promise<string> {
  return packLater('lab-later-packed', () => Promise.resolve());
}

/**
 * Like `laterArchive`, with a later Ceph client: the file `laterCephFile` in the parent of the returned
 * folder.
 */
export async function laterArchiveWithCeph(): Promise<string> {
  await buildCephClient();
  return packLater('lab-ceph-later', async (app, folder) => {
    writeFileSync(join(app, 'ceph-image'), laterCephImage);
    const script = `
      gzip -dc ${repository}/build/ceph/image.tar.gz >client.tar
      echo later >later; tar -rf client.tar ./later
      sha256sum client.tar | cut -c1-64
      gzip -1 <client.tar >${laterCephFile}; rm client.tar later`;
    const layer = await execOk('sh', ['-ec', script], { cwd: folder, timeoutMs: 240_000 });
    const { entrypoint } = await readPackedImage(join(repository, 'build/ceph'));
    const description = { file: laterCephFile, reference: laterCephImage, layer, entrypoint };
    writeFileSync(join(folder, 'ceph-image.json'), JSON.stringify(description));
  });
}

/** @param change may leave the file ceph-image.json in `folder`, which becomes part of the result */
async function packLater(
  kind: string,
  change: (app: string, folder: string) => Promise<void>,
): Promise<string> {
  const inputs = [await pluginHash(), readFileSync(import.meta.filename, 'utf8')];
  return cached(kind, hashOf(...inputs), async (folder) => {
    const scratch = mkdtempSync(join(tmpdir(), 'later-'));
    try {
      const plugin = join(scratch, 'plugin');
      await copyTree(pluginFolder, plugin);
      await makeLater(join(plugin, 'rootfs/app'), scratch);
      mkdirSync(folder);
      await change(join(plugin, 'rootfs/app'), folder);
      const script = join(repository, 'plugin/release/pack.sh');
      await execOk(script, [plugin, join(folder, 'plugin')], { env: { GZIP: '-1' }, timeoutMs: 240_000 });
      const description = join(folder, 'ceph-image.json');
      if (existsSync(description)) renameSync(description, join(folder, 'plugin/ceph-image.json'));
    } finally {
      rmSync(scratch, { recursive: true, force: true });
    }
  }).then((folder) => join(folder, 'plugin'));
}

async function makeLater(app: string, scratch: string): Promise<void> {
  replaceIn(join(app, 'package.json'), /"version": "[^"]*"/, `"version": "${laterVersion}"`);
  const { version } = JSON.parse(readFileSync(join(repository, 'package.json'), 'utf8')) as {
    version: string;
  };
  replaceIn(join(app, 'command/files/docker-openebs.cjs'), `"${version}"`, `"${laterVersion}"`);
  writeFileSync(join(app, 'command/build-id'), 'later\n');
  // A line that a later version could write into a role's spec. Today's role containers must ignore it.
  replaceIn(
    join(app, 'dist/dataplane/access/initiators.js'),
    "['drain',",
    "['later', 'initiator'], ['drain',",
  );
  replaceIn(
    join(app, 'dist/dataplane/vsm/target-container.js'),
    "['drain',",
    "['later', 'target'], ['drain',",
  );
  replaceIn(join(app, 'image.json'), /"reference":\s*"[^"]*"/, `"reference":"${laterImage}"`);
  const tree = join(scratch, 'image');
  mkdirSync(tree);
  const tar = join(app, 'image.tar.gz');
  await execOk('tar', ['-C', tree, '-xzf', tar]);
  writeFileSync(join(tree, 'etc/later'), 'a later image\n');
  const pack = 'tar -C image -cf image.tar .; gzip -1 <image.tar >"$1"; sha256sum image.tar | cut -c1-64';
  const layer = await execOk('sh', ['-ec', pack, 'sh', tar], { cwd: scratch });
  replaceIn(join(app, 'image.json'), /"layer":\s*"[^"]*"/, `"layer":"${layer.trim()}"`);
}

function replaceIn(file: string, what: string | RegExp, by: string): void {
  const before = readFileSync(file, 'utf8');
  const after = before.replace(what, by);
  if (after === before)
    throw new Error(
      `${file} does not contain ${String(what)}: update how test/support/plugin-variant.ts changes the plugin`,
    );
  writeFileSync(file, after);
}
