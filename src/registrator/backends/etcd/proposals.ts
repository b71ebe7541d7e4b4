/**
 * Decides what one owner has to write for one key. Pure functions.
 *
 * Several owners, usually the registrators of different hosts, may want the same key. Each writes a proposal:
 * a record of the value that it wants, under a lease of its own. In the same transaction it sets the key to
 * the merged value of all proposals (common.ts). So key and proposals always match, except after a lease has
 * expired: then the remaining owners correct the key.
 *
 * A key with one owner is under the lease of its proposal, so both expire together. A key with more owners is
 * under a shared lease, which all of them renew, so that it stays when one of them stops. A marker under the
 * same lease says that the key is shared. When the last proposal is gone, the first owner that notices
 * removes key and marker.
 *
 * A key under any other lease, or under none, belongs to another program. It is neither changed nor removed,
 * unless a proposal has `overwrite`. The proposals stay, so that the key is written when it is free.
 */
import { createHash } from 'node:crypto';
import { keys } from '../../../cluster/state/keys.js';
import { records } from '../../../cluster/state/records.js';
import type { Comparison, Entry, Operation, Transaction } from '../../../cluster/state/state.js';
import { unchanged } from '../../../cluster/state/transaction.js';
import { type Candidate, decisive, mergedValue, type WantedValue } from '../common.js';

/** A proposal as etcd has it. */
export interface StoredProposal extends Candidate, WantedValue {
  readonly stateKey: string;
  readonly leaseId: string;
  readonly modRevision: number;
}

/** All that etcd has about one key: its proposals, its value and its marker. */
export interface KeyState {
  readonly proposals: readonly StoredProposal[];
  readonly entry: Entry | null;
  readonly marker: Entry | null;
  /** `proposals` has every proposal that was written up to this revision. */
  readonly revision: number;
}

/** What one owner has to do for one key. */
export interface KeyUpdate {
  /** Null: this owner has nothing to write. */
  readonly transaction: Transaction | null;
  /** Another program has written the key, and it stays. */
  readonly isForeign: boolean;
  /** IDs of the leases that this owner has to keep alive from now on. */
  readonly leases: readonly string[];
}

/**
 * Returns the transaction that brings this owner's proposal, the key and its marker up to date.
 * @param wanted null: the owner does not want the key
 */
export function planKeyUpdate(
  key: string,
  wanted: WantedValue | null,
  seen: KeyState,
  owner: string,
): KeyUpdate {
  const own = seen.proposals.find((proposal) => proposal.owner === owner);
  if (!wanted && !own && !isAbandoned(seen)) return { transaction: null, isForeign: false, leases: [] };
  const others = seen.proposals.filter((proposal) => proposal !== own);
  const mine = wanted && nextProposal(key, wanted, owner, own);
  const after = mine ? [...others, mine] : others;
  const leaseId = leaseOf(key, seen, after);
  const isForeign = isForeignKey(key, seen, after);
  const then = [
    ...proposalOperations(key, own, mine),
    ...(isForeign ? [] : keyOperations(key, seen, after, leaseId)),
    ...markerOperations(key, seen, after),
  ];
  const transaction = then.length === 0 ? null : { if: comparisons(key, seen, own), then };
  return { transaction, isForeign, leases: mine ? [mine.leaseId, leaseId] : [] };
}

/** True for a shared key without proposals. Its last owner ended without removing it. */
export function isAbandoned({ proposals, marker }: KeyState): boolean {
  return proposals.length === 0 && marker !== null;
}

/** A proposal as it will be after the update. */
type NextProposal = Candidate & WantedValue & Pick<StoredProposal, 'leaseId'>;

function nextProposal(
  key: string,
  wanted: WantedValue,
  owner: string,
  { createRevision, leaseId }: Partial<StoredProposal> = {},
): NextProposal {
  return {
    ...wanted,
    owner,
    createRevision: createRevision ?? Number.MAX_SAFE_INTEGER,
    leaseId: leaseId ?? ownLeaseOf(owner, key),
  };
}

/**
 * A shared key stays shared even if only one proposal is left, because changing it back would cost a write.
 */
function isShared({ marker }: KeyState, after: readonly NextProposal[]): boolean {
  return after.length > 1 || (after.length === 1 && marker !== null);
}

function leaseOf(key: string, seen: KeyState, after: readonly NextProposal[]): string {
  return isShared(seen, after) ? sharedLeaseOf(key) : (after[0]?.leaseId ?? '');
}

function proposalOperations(
  key: string,
  own: StoredProposal | undefined,
  mine: NextProposal | null,
): Operation[] {
  if (!mine) return own ? [{ delete: own.stateKey }] : [];
  const { owner, value, merge, overwrite, source, leaseId } = mine;
  const isCurrent =
    own?.value === value && own.merge === merge && own.overwrite === overwrite && own.source === source;
  if (isCurrent) return [];
  const record = records.proposal.encode({ schema: 1, key, owner, value, merge, overwrite, source });
  return [{ put: keys.proposal(key, owner), value: record, lease: { id: leaseId } }];
}

function keyOperations(
  key: string,
  { entry }: KeyState,
  after: readonly NextProposal[],
  leaseId: string,
): Operation[] {
  if (after.length === 0) return entry === null ? [] : [{ delete: key }];
  const value = mergedValue(after);
  if (entry?.value === value && entry.leaseId === leaseId) return [];
  return [{ put: key, value, lease: { id: leaseId }, common: true }];
}

function markerOperations(key: string, seen: KeyState, after: readonly NextProposal[]): Operation[] {
  const name = keys.sharedKey(key);
  if (isShared(seen, after) === (seen.marker !== null)) return [];
  if (seen.marker) return [{ delete: name }];
  const value = records.sharedKey.encode({ schema: 1, key });
  return [{ put: name, value, lease: { id: sharedLeaseOf(key) } }];
}

function isForeignKey(key: string, { entry, proposals }: KeyState, after: readonly NextProposal[]): boolean {
  if (entry === null || after.some(({ overwrite }) => overwrite)) return false;
  return entry.leaseId !== sharedLeaseOf(key) && !proposals.some(({ leaseId }) => leaseId === entry.leaseId);
}

/**
 * With these comparisons, the transaction fails if the state that led to it has changed. They contain only
 * those proposals of other owners that decide the value: each host may have a proposal, but etcd accepts few
 * comparisons, and the removal of any other proposal does not change the value.
 */
function comparisons(key: string, seen: KeyState, own: StoredProposal | undefined): Comparison[] {
  const others = seen.proposals.filter((proposal) => proposal !== own);
  const compared = new Set([
    ...(own ? [own] : []),
    ...decisive(others),
    ...others.filter(({ overwrite }) => overwrite).slice(0, 1),
  ]);
  return [
    unchanged(key, seen.entry),
    unchanged(keys.sharedKey(key), seen.marker),
    { prefix: keys.proposalsOf(key), noPutAfter: seen.revision },
    ...[...compared].map((proposal) => unchanged(proposal.stateKey, proposal)),
  ];
}

/**
 * An owner uses few leases, because the renewal of a lease costs the same for one key as for many. It uses
 * more than one, because etcd with user accounts checks the permissions for all keys of a lease at each write
 * under it.
 */
const OWN_LEASES = 4;
/** Enough for about 100,000 shared keys, each with its marker. Unused leases cost nothing. */
const SHARED_LEASES = 256;

/** The lease for a new proposal. It depends only on the names, so a restarted process takes it over. */
function ownLeaseOf(owner: string, key: string): string {
  return leaseNumber(`owner ${owner} ${String(bucketOf(key, OWN_LEASES))}`);
}

/** The lease of a shared key, which all its owners renew. */
export function sharedLeaseOf(key: string): string {
  return leaseNumber(`shared ${String(bucketOf(key, SHARED_LEASES))}`);
}

function bucketOf(key: string, count: number): number {
  return createHash('sha256').update(key).digest().readUInt32BE() % count;
}

/** A lease ID that depends only on this text. It has 63 bits and is never zero, as etcd requires. */
function leaseNumber(text: string): string {
  const digest = createHash('sha256').update(`openebs registry ${text}`).digest();
  return String((digest.readBigUInt64BE() >> 1n) | 1n);
}
