/**
 * Warns before a volume, the disk of a pool or a system disk is full.
 *
 * Each limit is a note first, and then a problem. The notifier does not end a problem that has become a note,
 * so a value that swings around the limit sends one message.
 */
import { reserveOf } from '../../dataplane/pools/pool-space.js';
import { size } from '../../lib/size.js';
import { few } from '../../lib/text.js';
import { namesOfNodes } from '../host-names.js';
import type { NodeMessage, VolumeMessage } from '../messages.js';
import { about, type Documents, type Finding, wrong } from './finding.js';
import { advice, command, onHost } from '../../lib/remedy.js';

const PROBLEM_FREE_SHARE = 0.1;
/** A note begins with this much more free space than the problem. */
const NOTE_FACTOR = 1.5;
/** A tenth of a disk for media is still much. */
const AMPLE_BYTES = 50 * 2 ** 30;

export function* spaceFindings({ nodes: { nodes }, volumes: { volumes } }: Documents): Generator<Finding> {
  const nameOf = namesOfNodes(nodes);
  for (const node of nodes.filter(({ state }) => state === 'alive')) {
    yield* diskFindings(node, nameOf(node.id), volumes);
    yield* systemDiskFindings(node, nameOf(node.id), volumes);
  }
  for (const volume of volumes.filter(({ status }) => status.state === 'ready'))
    for (const finding of [...nearlyFull(volume), ...nearlyOutOfFiles(volume)]) {
      const isWritten = (volume.status.attachedTo ?? '') !== '';
      yield about({ volumes: [volume.name] }, isWritten ? finding : { ...finding, level: 'note' });
    }
}

/** Returns the finding with the level for what is free, or nothing if that is plenty. */
function graded(free: number, limit: number, finding: Finding): Finding[] {
  if (free >= NOTE_FACTOR * limit) return [];
  return [{ ...finding, level: free < limit ? 'wrong' : 'note' }];
}

function limitOf(sizeBytes: number): number {
  return Math.min(AMPLE_BYTES, PROBLEM_FREE_SHARE * sizeBytes);
}

/** Does not use `freeBytes`, because a full pool lowers that too. */
function nearlyFull({ name, status }: VolumeMessage): Finding[] {
  const { autogrowBytes = 0, sizeBytes = 0, usedBytes = 0 } = status;
  if (autogrowBytes > sizeBytes) return [];
  const grow = command`docker openebs volume update ${name} -o autogrow=disk`;
  return graded(
    Math.max(0, sizeBytes - usedBytes),
    limitOf(sizeBytes),
    wrong(
      'volume-nearly-full',
      `volume ${name}`,
      `is nearly full: ${size(usedBytes)} of ${size(sizeBytes)} are used`,
      advice`delete files, or let it grow as far as its disk allows: ${grow}`,
    ),
  );
}

function nearlyOutOfFiles({ name, status: { files = 0, freeFiles = 0 } }: VolumeMessage): Finding[] {
  const resize = command`docker openebs volume resize ${name} SIZE`;
  return graded(
    freeFiles,
    PROBLEM_FREE_SHARE * (files + freeFiles),
    wrong(
      'volume-out-of-files',
      `volume ${name}`,
      `has nearly as many files as it can store: ${String(files)} of ${String(files + freeFiles)}`,
      advice`delete files, or make it larger: ${resize}`,
    ),
  );
}

/** Free space on the disk of its image does not help a pool of a fixed size. */
export function fullImage(pool: string, host: string, what: string): Finding {
  const resize = onHost(host, command`docker openebs pool resize ${pool} SIZE`);
  const todo = advice`delete files or snapshots, or make the pool larger: on host ${host}, run "${resize}"`;
  return wrong('pool-image-full', `host ${host}`, what, todo);
}

/** Reports the pools of one disk together. host-findings.ts reports those that are full. */
function* diskFindings(
  { fullPools = [], id, pools }: NodeMessage,
  host: string,
  volumes: readonly VolumeMessage[],
): Generator<Finding> {
  const all = Object.entries(pools).map(([name, space]) => ({ ...space, name, disk: space.disk ?? name }));
  for (const first of all) {
    const ofDisk = all.filter(({ disk }) => disk === first.disk);
    const names = ofDisk.map(({ name }) => name);
    if (ofDisk[0] !== first || first.sizeBytes === 0 || names.some((name) => fullPools.includes(name)))
      continue;
    const stored = volumes.filter(({ status }) => status.node === id && names.includes(status.pool ?? ''));
    const freeBytes = Math.max(0, first.freeBytes - reserveOf(first));
    const nearly = `is nearly full: volumes can write ${size(freeBytes)} more`;
    const finding = first.isFixedImage
      ? fullImage(first.name, host, `pool ${first.name} ${nearly}`)
      : wrong(
          'pool-full',
          `host ${host}`,
          `the disk of ${names.length === 1 ? 'pool' : 'the pools'} ${few(names)} ${nearly}`,
          'free some space there, or make the disk larger. "docker openebs snapshot ls" and "docker system df" show what may go',
        );
    if (stored.length > 0)
      yield* graded(
        freeBytes,
        limitOf(first.sizeBytes),
        about(
          { key: `disk of pool ${first.name} on host ${host}`, volumes: stored.map(({ name }) => name) },
          finding,
        ),
      );
  }
}

/**
 * The pool `default` is beside etcd's data, and usually on Docker's disk. If volumes are stored on that disk,
 * it has the finding of a pool instead.
 */
function* systemDiskFindings(
  { engineDisk, id, pools }: NodeMessage,
  host: string,
  volumes: readonly VolumeMessage[],
): Generator<Finding> {
  const own = pools['default'];
  const isOnOwnDisk = (pool = '') =>
    pool === 'default' || (own?.disk !== undefined && pools[pool]?.disk === own.disk);
  const hasVolumes = volumes.some(({ status }) => status.node === id && isOnOwnDisk(status.pool));
  const disks = [
    {
      space: hasVolumes ? undefined : own,
      name: engineDisk ? "the disk of the plugin's data" : 'the system disk',
      listings: '"docker system df" and "docker openebs pool ls" show',
    },
    { space: engineDisk, name: "the disk of Docker's data", listings: '"docker system df" shows' },
  ];
  for (const { listings, name, space } of disks) {
    if (space === undefined || space.sizeBytes === 0) continue;
    const finding = wrong(
      'system-disk-full',
      `host ${host}`,
      `${name} is nearly full: ${size(space.freeBytes)} of ${size(space.sizeBytes)} are free`,
      `free some space there, or make the disk larger. ${listings} what takes the space`,
      'when it is full, updates, snapshots and rollbacks fail',
    );
    const key = `${space === own ? 'state' : 'engine'} disk of host ${host}`;
    yield* graded(space.freeBytes, limitOf(space.sizeBytes), about({ key }, finding));
  }
}
