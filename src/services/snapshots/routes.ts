/** The calls between hosts for snapshots. A host calls itself in the same way. */
import { z } from 'zod';
import {
  type Snapshot,
  snapshotLabelShape,
  snapshotShape,
  type SnapshotCost,
  type SnapshotLabel,
} from '../../dataplane/pools/snapshots.js';
import { SNAPSHOT_NAME } from '../../lib/snapshot-names.js';
import type { RequestRoute } from '../../cluster/link/link.js';
import type { VolumeKey } from '../../volumes/records/known-volumes.js';

/** Names one attempt to capture one volume. */
export interface AttemptKey {
  readonly volume: VolumeKey;
  readonly attempt: string;
}

/** Names one snapshot. */
export interface SnapshotKey {
  readonly volume: VolumeKey;
  readonly name: string;
}

/** Asks to get ready for a capture. */
export interface Preparation extends AttemptKey, SnapshotKey {
  /** True for a scheduled snapshot, which must leave more free space in the pool. */
  readonly isRoutine: boolean;
  /** False if no writer will wait for the capture. */
  readonly isMounted: boolean;
  /** The writers wait already. So a capture that takes no space at once reserves it only for its commit. */
  readonly isUrgent: boolean;
}

/** Asks to make a capture a snapshot. */
export interface Commit extends AttemptKey {
  readonly label: SnapshotLabel;
  /** How long writers have waited, for the journal. */
  readonly heldMs: number;
}

/** Asks for the snapshots whose sequence is above `after`. */
export interface Listing {
  readonly volume: VolumeKey;
  readonly after: number;
  /** As in `Snapshots.list`. An older version ignores it. */
  readonly only?: string | undefined;
}

/** Asks to delete a snapshot. */
export interface Deletion extends SnapshotKey {
  /** Deletes only a snapshot that this operation has taken, and accepts that there is none. */
  readonly operation?: string | undefined;
}

/** What a host does with the pause of a volume. Each is a method of `WritePauses`. */
export type PauseAction = 'freeze' | 'renew' | 'end' | 'cancel';

/** An answer of the link has 1 MiB at most. */
export const PAGE_LENGTH = 1000;
/** The timeout of calls that do not wait for a copy. It exceeds the 10 s timeout of a disk. */
const ANSWER_MS = 15_000;

const volume = z.object({ name: z.string(), id: z.string() });
const name = z.string().regex(SNAPSHOT_NAME);
export const attemptKey = z.object({ volume, attempt: z.string() });
const cost = z.object({
  isInstant: z.boolean(),
  copyBytes: z.number(),
  holdMs: z.number(),
  isFragmented: z.boolean().optional(),
});
const nothing = z.undefined();

/** For the host that uses a volume: writes its cached data to the disk, as far as that is quick. */
export const flushRoute: RequestRoute<VolumeKey, undefined> = {
  name: 'snapshot-flush',
  action: 'flush a volume on',
  input: volume,
  output: nothing,
  timeoutMs: ANSWER_MS,
};

/** For the host that uses a volume: begins a pause, and syncs. Answers whether the volume is mounted. */
export const beginPauseRoute: RequestRoute<AttemptKey, boolean> = {
  name: 'snapshot-begin-pause',
  action: 'pause the writers on',
  input: attemptKey,
  output: z.boolean(),
};

/** For the host that has begun a pause: the size of the files in the volume. Null if it is unknown. */
export const measureDataRoute: RequestRoute<VolumeKey, number | null> = {
  name: 'snapshot-measure-data',
  action: 'measure a volume on',
  input: volume,
  output: z.number().nullable(),
  timeoutMs: ANSWER_MS,
};

/** For the host that has begun a pause. */
export const pauseRoute: RequestRoute<AttemptKey & { readonly action: PauseAction }, undefined> = {
  name: 'snapshot-pause',
  action: 'pause the writers on',
  input: attemptKey.extend({ action: z.enum(['freeze', 'renew', 'end', 'cancel']) }),
  output: nothing,
  timeoutMs: ANSWER_MS,
};

/** For the controller, like all routes below: predicts the cost of a snapshot. */
export const estimateRoute: RequestRoute<VolumeKey, SnapshotCost> = {
  name: 'snapshot-estimate',
  action: 'measure a volume on',
  input: volume,
  output: cost,
  timeoutMs: ANSWER_MS,
};

const shortage = z.object({ message: z.string(), pool: z.string(), missingBytes: z.number() });

/** A `ShortageError` as an answer, because the link carries only the code and the message of an error. */
export type Shortage = z.infer<typeof shortage>;

/** Checks that the pools have the space for a snapshot of all these volumes. Answers null if they have. */
export const checkSpaceRoute: RequestRoute<VolumeKey[], Shortage | null> = {
  name: 'snapshot-check-space',
  action: 'check the space for a snapshot on',
  input: z.array(volume),
  output: shortage.nullable(),
  timeoutMs: 60_000,
};

/** Checks that the pool has the space for a scheduled snapshot of the volume. */
export const checkRoutineSpaceRoute: RequestRoute<VolumeKey, undefined> = {
  name: 'snapshot-check-routine-space',
  action: 'check the space for a snapshot on',
  input: volume,
  output: nothing,
  timeoutMs: ANSWER_MS,
};

/** Lists up to `PAGE_LENGTH` snapshots. */
export const listRoute: RequestRoute<Listing, Snapshot[]> = {
  name: 'snapshot-list',
  action: 'list the snapshots on',
  input: z.object({ volume, after: z.number(), only: z.string().optional() }),
  output: z.array(snapshotShape),
  timeoutMs: ANSWER_MS,
};

export const deleteRoute: RequestRoute<Deletion, undefined> = {
  name: 'snapshot-delete',
  action: 'delete a snapshot on',
  input: z.object({ volume, name, operation: z.string().optional() }),
  output: nothing,
  timeoutMs: 60_000,
};

/** Reserves the space for a capture, and answers with its cost. */
export const prepareRoute: RequestRoute<Preparation, SnapshotCost> = {
  name: 'snapshot-prepare',
  action: 'prepare a snapshot on',
  input: attemptKey.extend({ name, isRoutine: z.boolean(), isMounted: z.boolean(), isUrgent: z.boolean() }),
  output: cost,
};

export const captureRoute: RequestRoute<AttemptKey, undefined> = {
  name: 'snapshot-capture',
  action: 'take a snapshot on',
  input: attemptKey,
  output: nothing,
};

/** Renews the lease of a capture, and returns the bytes copied so far. */
export const renewCaptureRoute: RequestRoute<AttemptKey, number> = {
  name: 'snapshot-renew',
  action: 'take a snapshot on',
  input: attemptKey,
  output: z.number(),
  timeoutMs: ANSWER_MS,
};

/** Makes a capture a snapshot. */
export const commitRoute: RequestRoute<Commit, undefined> = {
  name: 'snapshot-commit',
  action: 'save a snapshot on',
  input: attemptKey.extend({ label: snapshotLabelShape, heldMs: z.number() }),
  output: nothing,
};

/** Makes a capture a private copy, which stays until the capture is given up. */
export const keepRoute: RequestRoute<AttemptKey, undefined> = {
  name: 'snapshot-keep',
  action: 'save a snapshot on',
  input: attemptKey,
  output: nothing,
};

/** Gives up a capture, if it still exists. */
export const discardRoute: RequestRoute<AttemptKey, undefined> = {
  name: 'snapshot-discard',
  action: 'clean up on',
  input: attemptKey,
  output: nothing,
  timeoutMs: ANSWER_MS,
};
