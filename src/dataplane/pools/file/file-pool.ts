/**
 * A file pool: a directory of this host. The data of each replica is one sparse file, its backing file.
 *
 * This file maps the contract `Pool` to the files that do the work. They read their state from the
 * directory. Only the claims are counted in memory, so each method that moves or deletes data updates them.
 */
import type { MoveMarks } from '../move-marks.js';
import type { Pool } from '../pool.js';
import type { PoolKind } from '../pools.js';
import {
  allocateBacking,
  type BackingOptions,
  createBacking,
  deleteBacking,
  growBacking,
  maintainBacking,
  requireSpace,
} from './backing-file.js';
import { FileClaims, type FileClaimsOptions } from './claims.js';
import { FileSnapshots, type SnapshotMounter } from './file-snapshots.js';
import { FileTransfers } from './file-transfers.js';
import { readBackingSize } from './identity.js';
import { backingFile, backingDirectory } from './layout.js';
import { listIncoming, listReplicas } from './listing.js';
import { createMoveMarks, listMoved } from './move-marks.js';
import { requireDisk, requireData } from './pool-identity.js';
import type { PoolPaths } from './pool-probe.js';
import { diskOf, readPoolNames } from './pool-directory.js';
import { awaitRelease, findInTrash, listTrash, moveToTrash, purge, restoreFromTrash } from './trash.js';
import { readHead, readUsage, usedBytes } from './usage.js';
import { verify } from './verification.js';
import { createDescriptions } from './volume-descriptions.js';
import { StagingArea } from './staging.js';

export interface FilePoolOptions {
  readonly paths: PoolPaths;
  readonly mounter: BackingOptions['mounter'] & FileClaimsOptions['mounter'] & SnapshotMounter;
}

export function createFilePools(options: FilePoolOptions): PoolKind {
  const { mounter, paths } = options;
  const claims = new FileClaims(options);
  const staging = new StagingArea(paths);
  const parts: SharedParts = {
    claims,
    snapshots: new FileSnapshots({ mounter, paths, staging }, claims),
    transfers: new FileTransfers({ mounter, paths, staging, claims }),
    moveMarks: createMoveMarks(paths, claims, staging),
  };
  return { names: () => readPoolNames(paths), of: (name) => createFilePool(name, options, parts) };
}

/** These objects keep locks and unfinished work in memory, so all pools share them. */
interface SharedParts {
  readonly claims: FileClaims;
  readonly snapshots: FileSnapshots;
  readonly transfers: FileTransfers;
  readonly moveMarks: MoveMarks;
}

function createFilePool(name: string, options: FilePoolOptions, parts: SharedParts): Pool {
  const { paths } = options;
  const { claims, moveMarks, snapshots, transfers } = parts;
  return {
    name,
    hasHost: true,
    isRemote: false,

    // The pool as a whole.
    disk: () => diskOf(paths, name),
    requireData: () => requireData(paths, name),
    requireDisk: () => requireDisk(paths, name),
    requireSpace: () => requireSpace(paths, name),
    makeRoom: async (ctx, bytes) => paths.makeRoom?.(ctx, name, bytes),
    // Only an attempt shows whether the file system can reserve space.
    rejectUnsupported: () => undefined,
    sharesBlocks: () => snapshots.sharesBlocks(name),
    estimateSnapshot: (dataBytes) => snapshots.estimateIn(name, dataBytes),
    recountClaims: (scope) => claims.recount(name, scope),
    list: () => listReplicas(paths, name),
    listTrash: async () =>
      Promise.all((await listTrash(paths, name)).map((data) => claims.withoutShared(data))),
    listMoved: () => listMoved(paths, name),
    listIncoming: () => listIncoming(paths, name),
    claims,
    snapshots,
    transfers,
    moveMarks,
    descriptions: createDescriptions(paths, name),

    // One replica.
    async create(ctx, replica, format) {
      await createBacking(ctx, paths, replica);
      const isFormatted = await format(paths.view(backingFile(paths, replica)));
      // Allocates after mkfs, because `makeBeforeFirstMount` skips a file that already has blocks.
      if (replica.isThick) await allocateBacking(ctx, paths, replica);
      return isFormatted;
    },
    async sizeOf(replica) {
      await paths.awaitMounts(backingDirectory(paths, replica));
      return readBackingSize(paths, replica);
    },
    grow: (ctx, replica, sizeBytes) => growBacking(ctx, options, replica, sizeBytes),
    verify: (replica) => verify(paths, replica),
    maintain(ctx, replica) {
      // Runs in the background, because it can take long. Starts before the checks, because leftovers may be
      // what fills the pool.
      void snapshots.tidy(ctx, replica);
      return maintainBacking(ctx, options, replica);
    },
    usage: (replica) => readUsage(paths, replica),
    allocatedBytes: async (replica) => (await usedBytes(paths, replica)) ?? null,
    readHead: (replica) => readHead(paths, replica),
    async delete(replica) {
      snapshots.stopDefragmenting(replica);
      await deleteBacking(paths, replica);
      await claims.drop(replica);
    },

    // The trash.
    async trash(replica, label) {
      snapshots.stopDefragmenting(replica);
      await claims.noteShared(replica);
      await moveToTrash(paths, replica, label);
      await claims.forget(replica);
    },
    async restore(replica) {
      await restoreFromTrash(paths, replica);
      await claims.recount(replica.pool);
    },
    async purge(replica) {
      await purge(paths, replica);
      await claims.drop(replica);
    },
    awaitRelease: (ctx, release) => awaitRelease(ctx, paths, name, release),
    findInTrash: (replica) => findInTrash(paths, replica),
  };
}
