/** The calls from the host of a project to its standby. */
import { z } from 'zod';
import type { RequestRoute, Route } from '../../../cluster/link/link.js';
import { failoverName } from '../failover-record.js';

const texts = z.array(z.string()).readonly();

const pathNeed = z.object({
  path: z.string(),
  /** What it is on the host of the project. */
  kind: z.enum(['directory', 'file', 'missing', 'unknown']),
  /** Of its content. Null: the bundle has no copy, so the standby needs its own. */
  digest: z.string().nullable(),
  /** True if the bundle has no copy because the path is too large. */
  isLarge: z.boolean(),
  /** The files in its copy. */
  names: texts,
});
/** A path that a project mounts. */
export type PathNeed = z.infer<typeof pathNeed>;

const networkNeed = z.object({
  name: z.string(),
  /** True if Compose has created it for this project. */
  isOwn: z.boolean(),
  driver: z.string(),
  /** The fixed IP addresses of the containers. */
  addresses: texts,
  subnets: texts,
});
/** A network that a project joins. */
export type NetworkNeed = z.infer<typeof networkNeed>;

const needsShape = z.object({
  name: failoverName,
  containers: texts,
  /** `tag` keeps the image on the standby. */
  images: z.array(z.object({ reference: z.string(), architecture: z.string(), tag: z.string() })).readonly(),
  ports: z
    .array(z.object({ address: z.string(), port: z.int().min(1).max(65_535), protocol: z.string() }))
    .readonly(),
  networks: z.array(networkNeed).readonly(),
  /** The node IDs of the managers of its host's Swarm, if it has an overlay network. */
  swarmManagers: texts.default([]),
  /** `origin` is null for an openebs volume. */
  volumes: z.array(z.object({ name: z.string(), origin: z.string().nullable() })).readonly(),
  runtimes: texts,
  logDrivers: texts,
  /** The highest limit of one container. */
  processors: z.number(),
  cephPools: texts,
  paths: z.array(pathNeed).readonly(),
  /** The files that only Compose reads. */
  composeFiles: z.array(pathNeed).readonly().default([]),
  /** The paths of all files in the bundle. */
  copies: texts,
  /** Of all projects that would fail over together with this one. */
  memoryBytes: z.number(),
});
/**
 * What a project requires of a host. Every candidate receives it, so it contains no container configuration.
 */
export type Needs = z.infer<typeof needsShape>;

const neighbourShape = z.object({ network: z.string(), container: z.string() });
/** A running container that shares a network of one host with a project. */
export type Neighbour = z.infer<typeof neighbourShape>;

const verdictShape = z.object({
  /** Why the host cannot be the standby. Each completes a message that starts with "host NAME ". */
  blockers: texts,
  /** True if the only blocker is a Ceph that does not answer, which may be the same for all hosts. */
  isInconclusive: z.boolean(),
  /** The parents of the copies that it lacks. */
  missingDirectories: texts,
  /** The files of Compose of which it has another version. */
  differentFiles: texts.default([]),
  /** Its containers that run in the project's bridge networks. */
  neighbours: z.array(neighbourShape).readonly().default([]),
  /** The bundles of the project that it has. */
  versions: texts,
});
/** What a host answers to the needs of a project. */
export type Verdict = z.infer<typeof verdictShape>;

/** Asks a host whether it can be the standby. */
export const checkRoute: RequestRoute<Needs, Verdict> = {
  name: 'standby-check',
  action: 'check',
  input: needsShape,
  output: verdictShape,
  timeoutMs: 30_000,
};

/** Takes a `StandbyBundle` as its body, and answers when that is on the disk. */
export const bundleRoute: Route<null> = {
  name: 'standby-bundle',
  action: 'send the configuration to',
  input: z.null(),
  timeoutMs: 60_000,
};
