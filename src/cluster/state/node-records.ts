/** The formats of the records about single hosts. They are a part of `records` (records.ts). */
import { isIP } from 'node:net';
import { z } from 'zod';
import { codec } from './codec.js';

/** Not `int`: some network file systems report more bytes than JavaScript can count exactly. */
export const bytes = z.number().nonnegative();

/** The pools of a host, by name. Pools with the same `disk` share their free space. */
export const hostPoolsShape = z.record(
  z.string(),
  z.object({
    sizeBytes: bytes,
    freeBytes: bytes,
    disk: z.string().optional(),
    /** The part of `freeBytes` that a growing image would take from another disk. */
    growth: z.object({ bytes, disk: z.string() }).optional(),
    /** Only `pool resize` gives it more space. */
    isFixedImage: z.boolean().optional(),
  }),
);

/** How full a volume was when a host measured it, with the epoch of that host's attachment. */
const spaceReport = z.object({
  epoch: z.int().nonnegative(),
  used: bytes,
  /** The part of `used` that files take. */
  data: bytes.optional(),
  free: bytes,
  files: z.object({ used: z.number(), free: z.number() }),
  /** What has run out: the volume's own space, that of its pool, or its number of files. Null: nothing. */
  full: z.enum(['space', 'pool', 'files']).nullable(),
});

/** How full a volume is, as a part of the record of the host that has it mounted. */
export type SpaceReport = z.infer<typeof spaceReport>;

/** A container that needs a user's attention. */
export interface ContainerProblem {
  readonly name: string;
  /** `waiting`, `held back` or `dead device` (volumes/waiting/). Newer versions may add kinds. */
  readonly kind: string;
  /** What it waits for, why the plugin does not start it, or what has happened to its device. */
  readonly cause: string;
}

const containerProblem = z.object({ name: z.string(), kind: z.string(), cause: z.string() });

/** How other hosts reach and recognize a host that uses the user's etcd (cluster/trust/key-trust.ts). */
const link = z.object({
  /** PEM. It contains no secret. */
  certificate: z.string().max(4000),
  /** Null if the host does not listen. */
  address: z
    .object({
      host: z.string().refine((value) => isIP(value) !== 0, 'not an IP address'),
      port: z.int().min(1).max(65_535),
    })
    .nullable(),
});
/** The part of a node's record that is about its link. */
export type LinkRecord = z.infer<typeof link>;

export const nodeRecords = {
  node: codec('node', {
    id: z.string(),
    hostname: z.string(),
    address: z.string(),
    engineVersion: z.string(),
    pluginVersion: z.string(),
    pools: hostPoolsShape,
    /** Its pools whose image or device is not mounted. */
    unmountedPools: z.array(z.string()).optional(),
    /** The disk with Docker's data, unless that is the disk of the pool `default`. */
    engineDisk: z.object({ sizeBytes: z.number(), freeBytes: z.number() }).nullish(),
    labels: z.record(z.string(), z.string()),
    link: link.nullish(),
    /**
     * Facts about the node's engine. Placement conditions use the same names
     * (cluster/scheduler/scheduler.ts).
     */
    facts: z.record(z.string(), z.string()).optional(),
    /**
     * Problems of volumes on this node, by volume name, and of its containers, so that commands on other
     * hosts can show them. Valid while the node's `alive` record has the same `since`.
     */
    problems: z
      .object({
        since: z.string(),
        volumes: z.record(z.string(), z.string()),
        /** Those of `volumes` whose data is missing. */
        lost: z.array(z.string()).readonly().optional(),
        containers: z.array(containerProblem).readonly().optional(),
        /** Describes a failure of the disk with the plugin's state or with Docker's data. */
        disk: z.string().optional(),
      })
      .optional(),
    /** Volumes that this node stores or has had mounted, by their id (volumes/space/space-reports.ts). */
    spaces: z.record(z.string(), spaceReport).optional(),
  }),
  formerNode: codec('former node', { id: z.string(), hostname: z.string() }),
  alive: codec('alive', {
    node: z.string(),
    since: z.string(),
    /** Changes when the host restarts. */
    boot: z.string(),
    /**
     * The revision of the first heartbeat since the host started. The first heartbeat itself lacks this
     * field.
     */
    first: z.int().positive().optional(),
    addresses: z.array(z.string()),
    /** The plugin has stopped while containers use volumes, so the heartbeat stays for longer. */
    isPluginStopped: z.boolean().optional(),
  }),
  duplicateNode: codec('duplicate node', { hostname: z.string(), address: z.string() }),
  nodeSettings: codec('node settings', {
    labels: z.record(z.string(), z.string()),
    /** The host runs no member of etcd and gets no new volumes. */
    drained: z.boolean(),
  }),
} as const;
