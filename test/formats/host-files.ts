/** Collects the small files that the plugin writes on a lab host, also those that it removes again. */
import { isUtf8 } from 'node:buffer';
import { readdirSync, readFileSync } from 'node:fs';
import { readdir, readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { LabHost } from '../support/lab.js';

/** Content by the path below /var/lib/openebs. */
export type Files = Map<string, Buffer>;

const STATE = 'var/lib/openebs';
const MAX_BYTES = 64 * 1024;
const EVERY_MS = 200;

/** Other programs' files, the user's data, secrets, and files that are being written. */
const NO_SAMPLE =
  /^(etcd|local|pins|state-backups|cache\/restic)$|\/secret-\d+$|\.(img|xfs|tmp|key|crt|lock)$/;

/** The path without what differs between files of one kind. */
export function kindOfFile(path: string): string {
  return path.replaceAll(/\bv[0-9a-z]{9}\b|[0-9a-f][0-9a-f-]{7,}|\d+/g, 'ID');
}

/** Reads all files again and again. The returned function ends that, and returns the last content of each. */
export function followFiles(host: LabHost): () => Promise<Files> {
  const top = join(host.root, STATE);
  const seen: Files = new Map();
  const ending = new AbortController();
  const following = (async () => {
    while (!ending.signal.aborted) {
      await readDirectory(top, '', seen, 'containers');
      await delay(EVERY_MS, undefined, { ref: false });
    }
  })();
  return async () => {
    ending.abort();
    await following;
    await readDirectory(top, '', seen);
    return seen;
  };
}

/** @param skipped a directory that is left out, to save time */
async function readDirectory(top: string, directory: string, into: Files, skipped = ''): Promise<void> {
  for (const entry of (await readdir(join(top, directory), { withFileTypes: true }).catch(ifGone)) ?? []) {
    const path = join(directory, entry.name);
    if (path === skipped || NO_SAMPLE.test(path)) continue;
    if (entry.isDirectory()) await readDirectory(top, path, into);
    const content = entry.isFile() ? await readText(join(top, path)).catch(ifGone) : null;
    if (content) into.set(path, content);
  }
}

async function readText(file: string): Promise<Buffer | null> {
  if ((await stat(file)).size > MAX_BYTES) return null;
  const content = await readFile(file);
  return isUtf8(content) && !content.includes('PRIVATE KEY') ? content : null;
}

function ifGone(reason: NodeJS.ErrnoException): null {
  if (reason.code !== 'ENOENT') throw reason;
  return null;
}

export function newestStateBackup(host: LabHost): Buffer {
  const directory = join(host.root, STATE, 'state-backups');
  const names = readdirSync(directory).filter((name) => name.endsWith('.openebs-state.gz'));
  return readFileSync(join(directory, names.toSorted().at(-1)!));
}
