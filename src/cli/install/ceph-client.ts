/**
 * Installs the optional Ceph client, which is a second file of a release. The release has the checksum of its
 * content, so the file may come from a directory to which other users can write.
 */
import { createHash } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { mkdir, readdir, readFile, rename, rm, stat, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { pipeline } from 'node:stream/promises';
import { createGunzip } from 'node:zlib';
import { CEPH_CLIENTS, cephClientDirectory } from '../../docker/ceph-client-files.js';
import { syncPath } from '../../lib/files.js';
import { exitCodes, Failure } from '../command.js';

/** What a release says of its client, in the file `ceph-image.json` of the plugin's folder. */
interface Description {
  readonly reference: string;
  /** SHA-256 of the uncompressed file. */
  readonly layer: string;
  /** The name under which the release publishes the file. */
  readonly file: string;
}

/** Where the client comes from, and where it goes. */
export interface CephClientSetup {
  /** The folder `plugin` of the unpacked release. */
  readonly folder: string;
  /** The file that the user has named. By default, the one beside the unpacked release. */
  readonly named: string | undefined;
  /** The root directory of the host. */
  readonly root: string;
  /**
   * The host runs a client. It may have pulled that client from a registry, which a plugin from the archive
   * cannot do.
   */
  readonly isRunning?: boolean;
}

/**
 * Installs the client of this release beside those of other versions, if its file is there. Idempotent.
 * @returns its directory; null if the host stays without a client
 * @throws Failure, and changes nothing, if the file is not that of this release, or if the host would lose
 * its client
 */
export async function installCephClient(setup: CephClientSetup): Promise<string | null> {
  const { folder, named, root } = setup;
  const text = await readFile(path.join(folder, 'ceph-image.json'), 'utf8').catch(() => null);
  if (text === null) {
    if (named === undefined && !(await hasClient(setup))) return null;
    throw new Failure(
      exitCodes.failed,
      'this build of the plugin has no Ceph client: run `make ceph`, and build it again',
    );
  }
  const description = JSON.parse(text) as Description;
  const directory = path.join(root, cephClientDirectory(description.reference));
  const source = named ?? path.join(folder, '../..', description.file);
  const isInstalled = await hasLayer(path.join(directory, 'image.tar.gz'), description);
  if (named === undefined && !isInstalled && !(await isFile(source)))
    return rejectIfClientIsNeeded(setup, source);
  if (!isInstalled) await copyClient(source, directory, description);
  await installFile(path.join(folder, 'ceph-image.json'), path.join(directory, 'image.json'));
  return directory;
}

/** Removes the clients of other versions. Containers that still run one keep its image in the engine. */
export async function removeOtherCephClients(directory: string): Promise<void> {
  const all = path.dirname(directory);
  const others = (await readdir(all)).filter((name) => name !== path.basename(directory));
  for (const name of others) await rm(path.join(all, name), { recursive: true, force: true });
}

async function hasClient({ root, isRunning }: CephClientSetup): Promise<boolean> {
  if (isRunning === true) return true;
  const all = path.join(root, CEPH_CLIENTS);
  const names = await readdir(all).catch(() => []);
  return (await Promise.all(names.map((name) => isFile(path.join(all, name, 'image.json'))))).includes(true);
}

/**
 * Rejects an upgrade that would leave this host without a Ceph client, because the plugin could then not
 * mount its Ceph volumes.
 */
async function rejectIfClientIsNeeded(setup: CephClientSetup, source: string): Promise<null> {
  if (!(await hasClient(setup))) return null;
  throw new Failure(
    exitCodes.failed,
    `this host has a Ceph client, but not the one of this release: download it to ${source}, or name it with --ceph-client FILE. ` +
      `If the cluster has no Ceph pool any more, remove ${CEPH_CLIENTS}. Nothing was changed`,
  );
}

async function copyClient(source: string, directory: string, description: Description): Promise<void> {
  const reject = (why: string) =>
    new Failure(
      exitCodes.failed,
      `${source} ${why}: download ${description.file} of this release. Nothing was changed`,
    );
  if (!(await isFile(source))) throw reject('is not a file');
  const created = await mkdir(directory, { recursive: true, mode: 0o700 });
  try {
    // Checks the copy, because others may be able to replace the source.
    await installFile(source, path.join(directory, 'image.tar.gz'), async (copy) => {
      if (!(await hasLayer(copy, description)))
        throw reject('is damaged, or is the Ceph client of another release');
    });
  } catch (reason) {
    if (created !== undefined) await rm(created, { recursive: true, force: true });
    if (reason instanceof Failure) throw reason;
    const text = `cannot copy the Ceph client to ${directory}: ${(reason as Error).message}. Nothing was changed`;
    throw new Failure(exitCodes.failed, text, { cause: reason });
  }
}

/** Copies a file so that the target is complete or absent, also after a power failure. */
async function installFile(
  source: string,
  target: string,
  check?: (copy: string) => Promise<void>,
): Promise<void> {
  const copy = `${target}.new`;
  try {
    await writeFile(copy, createReadStream(source), { mode: 0o600 });
    await check?.(copy);
    await syncPath(copy);
    await rename(copy, target);
    await syncPath(path.dirname(target));
  } finally {
    await rm(copy, { force: true });
  }
}

async function hasLayer(file: string, { layer }: Description): Promise<boolean> {
  const hash = createHash('sha256');
  return pipeline(createReadStream(file), createGunzip(), hash).then(
    () => (hash.read() as Buffer).toString('hex') === layer,
    () => false,
  );
}

function isFile(file: string): Promise<boolean> {
  return stat(file).then(
    (found) => found.isFile(),
    () => false,
  );
}
