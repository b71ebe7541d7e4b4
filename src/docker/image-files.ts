/**
 * Deletes files of its image in a container that has not run yet. The engine has no call for that, and does
 * not accept whiteouts. But it removes what is in the way of an archive's entry, and only then finds out that
 * it cannot create a hard link to itself. So each path takes one request, which fails.
 */
import { posix } from 'node:path';
import { Readable } from 'node:stream';
import type { Ctx } from '../context.js';
import { isWithin } from '../lib/paths.js';
import type { DockerClient } from './client.js';
import { engineReports } from './error-texts.js';
import { writeEntries } from './tar.js';
import { rawEntriesOf } from './tar-reader.js';

/** Returns the target of a symbolic link, or undefined for any other path. */
type ReadLink = (path: string) => Promise<string | undefined> | string | undefined;

interface Resolved {
  readonly real: string;
  /** Each directory and link on the way. */
  readonly passed: readonly string[];
}

/** As in Linux. */
const MAX_LINKS = 40;
const MAX_LINK_BYTES = 4095;

/**
 * Returns the paths that it has not deleted. It throws only after an abort, because a file that comes back is
 * better than a service that stays down. It stops at the first failure, because each can take a timeout.
 * @param container its ID, because a name can pass to a container with other mounts
 * @param mountpoints the targets of the container's mounts
 */
export async function deleteImageFiles(
  ctx: Ctx,
  engine: DockerClient,
  container: string,
  paths: readonly string[],
  mountpoints: readonly string[],
): Promise<string[]> {
  if (paths.length === 0) return [];
  const left = new Set(paths);
  try {
    for (const path of await findSafePaths(ctx, engine, container, paths, mountpoints)) {
      await deleteFile(ctx, engine, container, path);
      left.delete(path);
    }
  } catch (err) {
    if (ctx.signal.aborted) throw err;
    ctx.log.warn({ container, paths: [...left], err }, 'cannot delete files of the image: they come back');
  }
  return [...left];
}

/**
 * The engine mounts the volumes for each request, follows links, and would empty a volume below a directory.
 * So this skips each path that is behind a link, in a mount, or on the way to a mount. It reads the links
 * from this container, because the one that has deleted the paths may have had others.
 */
async function findSafePaths(
  ctx: Ctx,
  engine: DockerClient,
  container: string,
  paths: readonly string[],
  mountpoints: readonly string[],
): Promise<string[]> {
  const links = new Map<string, string | undefined>();
  const readLink: ReadLink = async (path) => {
    if (!links.has(path)) links.set(path, await targetOf(ctx, engine, container, path));
    return links.get(path);
  };
  const mounts: Resolved[] = [];
  for (const mountpoint of mountpoints) mounts.push(await followLinks(mountpoint, readLink));
  const touchesMount = (path: string) =>
    mounts.some(({ passed, real }) => isWithin(path, real) || passed.includes(path));
  const safe: string[] = [];
  for (const path of paths) {
    const parent = posix.dirname(path);
    if (!touchesMount(path) && (await followLinks(parent, readLink)).real === parent) safe.push(path);
    else
      ctx.log.warn(
        { container, path },
        'a deleted file of the image comes back: a mount or link is in the way',
      );
  }
  return safe;
}

async function targetOf(
  ctx: Ctx,
  engine: DockerClient,
  container: string,
  path: string,
): Promise<string | undefined> {
  // The size of a link is the length of its target. Reading a directory would fetch all files in it.
  const bytes = await engine.fileBytes(ctx, container, path);
  if (bytes === 0 || bytes > MAX_LINK_BYTES) return undefined;
  const archive = await engine.readFile(ctx, container, path);
  if (archive !== null) for await (const { target } of rawEntriesOf(Readable.from([archive]))) return target;
  return undefined;
}

async function deleteFile(ctx: Ctx, engine: DockerClient, container: string, path: string): Promise<void> {
  const name = path.slice(1);
  const entry = { name, type: 'link', linkname: name, mode: 0, uid: 0, gid: 0, mtime: new Date(0) };
  try {
    await engine.importFiles(
      ctx,
      container,
      Readable.from([writeEntries([{ entry, content: Buffer.of() }])]),
    );
  } catch (reason) {
    if (engineReports(reason, 'link_target_missing')) return;
    // A later engine may have another text for that.
    if ((await engine.readFile(ctx, container, path).catch(() => undefined)) !== null) throw reason;
  }
}

/** Resolves a path as a process in the container would. */
export async function followLinks(path: string, readLink: ReadLink): Promise<Resolved> {
  const names = path.split('/');
  const passed: string[] = [];
  let [real, followed] = ['/', 0];
  for (let name = names.shift(); name !== undefined; name = names.shift()) {
    const next = posix.join(real, name);
    passed.push(next);
    const target = next !== real && followed < MAX_LINKS ? await readLink(next) : undefined;
    if (target === undefined) real = next;
    else {
      followed += 1;
      names.unshift(...target.split('/'));
      if (posix.isAbsolute(target)) real = '/';
    }
  }
  return { real, passed };
}
