/**
 * Lets another process write to a pool before the plugin does.
 *
 * While a disk does not answer or its file system is frozen, the kernel blocks each process that writes to it. Not even SIGKILL ends
 * such a process, and the plugin could neither stop nor start again. So the keeper writes first, or a target that stores
 * its volume in the same pool.
 */
import { readdir } from 'node:fs/promises';
import net from 'node:net';
import path from 'node:path';
import { AppError } from '../../../errors.js';
import { unlessMissing } from '../../../lib/files.js';
import { onDisk } from '../../../lib/on-disk.js';
import { sleep } from '../../../lib/sleep.js';
import type { HostPaths } from '../../host-paths.js';
import { type Mounter, readLine } from '../../mounts/mounter.js';
import { targetName } from '../../roles/role-client.js';
import { backingFile } from './layout.js';
import { identify } from './pools.js';

/** The pools of this host. Without the way to the keeper, only targets write first. */
export type Pools = HostPaths & Partial<Pick<Mounter, 'letKeeperWrite'>>;

/** How long a success counts: a disk that fails within this time can still block the plugin. A sync is expensive. */
const VALID_MS = { write: 250, sync: 2000 };
const ANSWER_MS = 1000;
const POLL_MS = 100;
const FIRST = 4;
/** For a busy disk. Docker waits 30 s for a create. */
const SYNC_MS = 20_000;
/** What the other process is asked to do: `sync` also waits until the disk has the change. */
type Probe = 'write' | 'sync';
/** Probe and pool -> time of the last success, as in performance.now(). */
const succeeded = new Map<string, number>();

/**
 * Call it before each write to a pool, with `sync` if you are going to sync.
 * @throws `unavailable` if the pool's disk does not answer
 */
export async function probePool(paths: Pools, pool: string, probe: Probe = 'write'): Promise<void> {
  const key = `${probe} ${pool}`;
  if (performance.now() - (succeeded.get(key) ?? -Infinity) < VALID_MS[probe]) return;
  // Apart from reads, which must go on while a write is slow.
  const disk = probe === 'sync' ? `the disk of pool ${pool}` : `the file system of pool ${pool}`;
  const limitMs = probe === 'sync' ? SYNC_MS : undefined;
  if (await onDisk(disk, () => letOtherWrite(paths, pool, probe), limitMs))
    succeeded.set(key, performance.now());
}

/** Returns false if there is no keeper, and the pool has no target that could write. */
async function letOtherWrite(paths: Pools, pool: string, probe: Probe): Promise<boolean> {
  const directory = paths.view(paths.pool(pool));
  const disk = await identify(directory);
  /** A write to the former disk may never end. */
  const rejectIfReplaced = async () => {
    if ((await identify(directory)) === disk) return;
    throw new AppError('unavailable', `the disk of pool ${pool} was replaced meanwhile: try again`);
  };
  const askKeeper = async () => (await paths.letKeeperWrite?.(directory, probe).catch(() => '')) ?? '';
  if (await hasWritten(askKeeper, rejectIfReplaced)) return true;
  const volumes = (await unlessMissing(readdir(directory))) ?? [];
  // Usually the first target answers. Many are silent if somebody has paused all containers.
  for (const some of [volumes.slice(0, FIRST), volumes.slice(FIRST)]) {
    const sockets = await Promise.all(some.map((volumeId) => findTarget(paths, { pool, volumeId })));
    for (const socket of sockets.filter((one) => one !== null)) {
      const askTarget = async () => TARGET_ANSWERS[(await ask(socket, probe)).slice(0, 2)] ?? '';
      if (await hasWritten(askTarget, rejectIfReplaced)) return true;
    }
  }
  return false;
}

/** In the words of the keeper. */
const TARGET_ANSWERS: Readonly<Record<string, string>> = { '0 ': 'done', '2 ': 'busy' };

/** `check` runs regularly while this waits. */
async function hasWritten(askToWrite: () => Promise<string>, check: () => Promise<void>): Promise<boolean> {
  for (let asked = askToWrite(); ;) {
    const answer = await Promise.race([asked, sleep(ANSWER_MS)]);
    if (answer !== undefined && answer !== 'busy') return answer === 'done';
    // An earlier probe still waits for the disk. Another process would only wait as well, and nothing could end it.
    if (answer === 'busy') asked = sleep(POLL_MS).then(askToWrite);
    await check();
  }
}

/** Returns the socket of a target that answers and uses the disk that the pool has now, otherwise null. */
async function findTarget(
  paths: HostPaths,
  volume: { readonly pool: string; readonly volumeId: string },
): Promise<string | null> {
  const socket = path.join(paths.view(paths.container(targetName(volume.volumeId))), 'ctl');
  const status = await ask(socket, 'status', ANSWER_MS);
  if (status === '') return null;
  const file = await identify(paths.view(backingFile(paths, volume))).catch(() => null);
  return status.includes(`"file":"${file ?? ''}"`) ? socket : null;
}

/** Returns the answer of the container; empty if there is none. */
async function ask(socketPath: string, request: string, limitMs = Infinity): Promise<string> {
  const socket = net.connect(socketPath);
  const answered = readLine(socket);
  socket.write(`${request}\n`);
  const answer = await (limitMs === Infinity ? answered : Promise.race([answered, sleep(limitMs)]));
  socket.destroy();
  return answer ?? '';
}
