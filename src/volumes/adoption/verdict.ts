/**
 * Decides what happens to a volume whose data and description this host finds in one of its pools. A pure
 * function.
 *
 * INVARIANTS
 * - A volume of another host stays with it until a user has removed that host.
 * - Records lose a volume by accident only when they are replaced. So if they have the origin that the
 *   description names, and lack the volume, somebody has removed it.
 * - No record of another volume changes, and no data. What is not adopted is only reported.
 */
import type { VolumeRecord } from '../../cluster/state/records.js';
import { isInCutover } from '../records/moving.js';
import { storingNode } from '../records/volume.js';
import { type Description, isSameCluster, type Origin } from './description.js';

/** What the records say about the volume, and what else this host has found. */
export interface AdoptionFacts {
  /** This host. */
  readonly node: string;
  /** Null while a new etcd has no record of its cluster. */
  readonly origin: Origin | null;
  /** The volume with this ID, under any name. `unreadable` also if only some of its records exist. */
  readonly recorded: VolumeRecord | 'unreadable' | null;
  /** The host that stores `recorded` belongs to the cluster, even if it is down. */
  readonly isHostOfCluster: boolean;
  /** The data here is at least as new and as large as `recorded` says. */
  readonly fitsRecord: boolean;
  readonly isInTrash: boolean;
  /** A user has removed the volume while its data was out of reach. */
  readonly wasGivenUp: boolean;
  readonly isNameTaken: boolean;
  /** Another pool of this host has the same volume. */
  readonly hasCopy: boolean;
  /** This host has found another volume with the same name. */
  readonly hasNameConflict: boolean;
  /** A user has asked for this volume. */
  readonly isRequested: boolean;
}

/** Why a volume is not adopted. `recorded`: on this host, in the trash, or in an unreadable record. */
export type Blocker = 'recorded' | 'owned' | 'outdated' | 'copied' | 'oldRecords' | 'removed' | 'nameTaken';

/** insert: gets new records. relocate: its records get this host as their place. */
export type Verdict = 'insert' | 'relocate' | Blocker;

export function judgeFound(found: Description, facts: AdoptionFacts): Verdict {
  const { origin, recorded } = facts;
  if (recorded === 'unreadable' || facts.isInTrash) return 'recorded';
  const isOfThisCluster = origin !== null && isSameCluster(found.origin, origin);
  if (isOfThisCluster && origin.incarnation < found.origin.incarnation) return 'oldRecords';
  if (recorded !== null) return judgeRecorded(recorded, facts);
  if (facts.hasCopy) return 'copied';
  if (facts.isRequested) return facts.isNameTaken ? 'nameTaken' : 'insert';
  const wasRemoved = isOfThisCluster && (facts.wasGivenUp || origin.incarnation === found.origin.incarnation);
  if (wasRemoved || found.volume.status !== 'ready') return 'removed';
  return facts.isNameTaken || facts.hasNameConflict ? 'nameTaken' : 'insert';
}

function judgeRecorded(recorded: VolumeRecord, facts: AdoptionFacts): Verdict {
  const host = storingNode(recorded);
  if (recorded.replicas.some(({ node }) => node === facts.node)) return 'recorded';
  if (host === null || facts.isHostOfCluster) return 'owned';
  // A removal ends by itself, and the old host of a move takes the volume back.
  if (recorded.status !== 'ready' || isInCutover(recorded) || recorded.reservation) return 'owned';
  if (!facts.fitsRecord) return 'outdated';
  return facts.hasCopy ? 'copied' : 'relocate';
}
