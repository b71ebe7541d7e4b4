/** Reads how far each host is in a rotation of the certificate authority, and decides the next step. */
import type { Ctx } from '../../context.js';
import type { Codec } from '../state/codec.js';
import { namesOfHosts } from '../../lib/host-names.js';
import { keys } from '../state/keys.js';
import { type RotationStep, rotationSteps } from '../state/cluster-records.js';
import {
  records,
  type RotationProgressRecord,
  type RotationRecord,
  type PendingJoinRecord,
} from '../state/records.js';
import type { State, Comparison } from '../state/state.js';
import { unchanged } from '../state/transaction.js';

/** The records about rotations, as they were at one moment. */
export interface RotationState {
  /** The rotation that is in progress, or null. */
  readonly rotation: RotationRecord | null;
  /** A comparison that holds while the rotation is unchanged. */
  readonly same: Comparison;
  /** The progress of each host, by node. */
  readonly hosts: ReadonlyMap<string, RotationProgressRecord>;
  readonly pendingJoins: ReadonlyMap<string, PendingJoinRecord>;
}

/** Reads all records below `keys.authority`, at one moment. */
export async function readRotation(ctx: Ctx, state: Pick<State, 'range'>): Promise<RotationState> {
  const { entries } = await state.range(ctx, keys.authority);
  const found = entries.find(({ key }) => key === keys.rotation);
  const below = <T extends { readonly node: string }>(prefix: string, codec: Codec<T>) =>
    new Map(
      entries
        .filter(({ key }) => key.startsWith(prefix))
        .map(({ key, value }) => codec.decode(key, value))
        .map((record) => [record.node, record]),
    );
  return {
    rotation: found ? records.rotation.decode(found.key, found.value) : null,
    same: unchanged(keys.rotation, found ?? null),
    hosts: below(keys.allRotationProgress, records.rotationProgress),
    pendingJoins: below(keys.pendingJoins, records.pendingJoin),
  };
}

/**
 * Lists the hosts that a rotation waits for. Reads the host records after the pending joins: a host deletes
 * its pending join only after it has written its record, so this order misses no host.
 */
export async function participantsOf(
  ctx: Ctx,
  state: Pick<State, 'range'>,
  { hosts, pendingJoins }: RotationState,
): Promise<Participant[]> {
  const [nodes, peers, living] = await Promise.all(
    [keys.nodes, keys.peers, keys.allAlive].map((prefix) => state.range(ctx, prefix)),
  );
  const names = new Map([...pendingJoins.values()].map(({ node, hostname }) => [node, hostname]));
  // A host with a damaged record takes part too. Its ID then replaces the host name.
  const add = (node: string, record: { readonly hostname: string } | null) =>
    names.set(node, record?.hostname ?? names.get(node) ?? node);
  for (const entry of nodes?.entries ?? [])
    add(entry.key.slice(keys.nodes.length), records.node.decodeOrNull(entry));
  for (const entry of peers?.entries ?? [])
    add(entry.key.slice(keys.peers.length), records.peer.decodeOrNull(entry));
  const alive = new Set(living?.entries.map(({ key }) => key.slice(keys.allAlive.length)));
  const nameOf = namesOfHosts(Array.from(names, ([id, hostname]) => ({ id, hostname })));
  return [...names.keys()].map((node) => ({
    node,
    hostname: nameOf(node),
    alive: alive.has(node),
    isJoining: pendingJoins.has(node) || !hosts.has(node),
    taken: hosts.get(node)?.taken ?? null,
  }));
}

/** A host for which a rotation waits. */
export interface Participant {
  readonly node: string;
  readonly hostname: string;
  readonly alive: boolean;
  /** It has received the authority, but has not reported to shared state yet. */
  readonly isJoining: boolean;
  readonly taken: RotationProgressRecord['taken'];
}

type Rotation = Pick<RotationRecord, 'id' | 'step'>;

/** Returns the next step once all hosts have taken the current one, or null if the rotation is complete. */
export function nextStepOf(
  rotation: Rotation,
  participants: readonly Participant[],
): RotationStep | 'wait' | null {
  if (!participants.every((one) => hasTaken(one, rotation))) return 'wait';
  return rotationSteps[rotationSteps.indexOf(rotation.step) + 1] ?? null;
}

/**
 * Checks whether a host has taken a step or a later one. It can be ahead after shared state was restored from
 * a state backup.
 */
export function hasTaken({ isJoining, taken }: Participant, { id, step }: Rotation): boolean {
  if (isJoining || taken?.rotation !== id) return false;
  return rotationSteps.indexOf(taken.step) >= rotationSteps.indexOf(step);
}

/**
 * Says why a host cannot take part now, as the rest of a sentence that begins with its name. Returns null if
 * it can.
 */
export function reasonNotReady(host: Participant): string | null {
  if (host.isJoining) return 'is still joining';
  return host.alive ? null : 'is unavailable';
}
