/**
 * The record of the cluster's replicated pool. Its list of members is only a copy of Ceph's, for the times
 * when Ceph does not answer.
 */
import { hash, randomUUID } from 'node:crypto';
import { isIP } from 'node:net';
import { z } from 'zod';
import { cephPoolShape } from '../../cluster/state/ceph-pool-record.js';
import { codec } from '../../cluster/state/codec.js';
import { keys } from '../../cluster/state/keys.js';
import { hostPort } from '../../lib/addresses.js';

export const POOL_KEY = `${keys.root}replicated-pool`;

/** How many hosts have each block, and how many of them must have a write before it is acknowledged. */
export const COPIES = 3;
export const COPIES_FOR_WRITE = 2;
/** Each member has a monitor, and each change of Ceph's maps waits for the majority of them. */
export const MAX_MEMBERS = 9;
/**
 * The first is that of the monitor, and the last is the drain port. The OSD and the manager share the rest.
 */
export const PORT_COUNT = 16;

export const addressShape = z
  .string()
  .refine((value) => isIP(value) !== 0 && !value.includes('%'), 'not an IP address');
export const secretShape = cephPoolShape.shape.secret;

/** These values become lines of ceph.conf. admin/redact.ts lists the secret ones. */
export const settingsShape = z.object({
  name: cephPoolShape.shape.name,
  /** The ID of its Ceph. */
  fsid: z.uuid(),
  port: z
    .int()
    .min(1024)
    .max(65_536 - PORT_COUNT),
  isEncrypted: z.boolean(),
  /** The files of its hosts are only reserved, and not written before their use. */
  isQuick: z.boolean().optional(),
  adminSecret: secretShape,
  monitorSecret: secretShape,
});
/** What never changes in the life of a pool. It contains keys: never log it. */
export type PoolSettings = z.infer<typeof settingsShape>;

export const memberShape = z.object({
  /** From `memberNameOf`. */
  name: z.string().regex(/^[a-z][a-z0-9-]{0,40}-[0-9a-f]{8}$/),
  address: addressShape,
});
/** A host that has a copy of the pool, as Ceph's monitor map names it. */
export type Member = z.infer<typeof memberShape>;
export const membersShape = z.array(memberShape).min(1).max(32).readonly();

export const poolRecord = codec('replicated pool', { ...settingsShape.shape, members: membersShape });
export type PoolRecord = PoolSettings & { readonly members: readonly Member[] };

/**
 * Ceph allows few characters in names, so this stands for a node ID. It ends the name of a member, and begins
 * the UUID of its OSD. So Ceph alone says which hosts are members, also after etcd is lost.
 */
function tagOfNode(node: string): string {
  return hash('sha256', node).slice(0, 8);
}

export function tagOf({ name }: Pick<Member, 'name'>): string {
  return name.slice(-8);
}

export function isOfNode(member: Pick<Member, 'name'>, node: string): boolean {
  return tagOf(member) === tagOfNode(node);
}

/** The host's name is only for people who read Ceph's output. */
export function memberNameOf(node: string, host: string): string {
  const readable = host
    .toLowerCase()
    .replaceAll(/[^a-z0-9]+/g, '-')
    .replace(/^(?![a-z])/, 'host')
    .slice(0, 40);
  return `${readable}-${tagOfNode(node)}`;
}

export function newOsdUuid(member: Pick<Member, 'name'>): string {
  return tagOf(member) + randomUUID().slice(8);
}

/** Returns the address of a monitor in Ceph's notation. */
export function monitorAddress({ port }: Pick<PoolSettings, 'port'>, address: string): string {
  return `[v2:${hostPort(address, port)}]`;
}

export function drainPortOf({ port }: Pick<PoolSettings, 'port'>): number {
  return port + PORT_COUNT - 1;
}

/** For messages. */
export function portsOf(settings: Pick<PoolSettings, 'port'>): string {
  return `TCP ports ${String(settings.port)} to ${String(drainPortOf(settings))}`;
}
