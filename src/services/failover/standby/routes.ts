/** The calls from the host of a project to its standby. */
import { z } from 'zod';
import type { RequestRoute, Route } from '../../../cluster/link/link.js';
import { needsShape } from '../../projects/front.js';
import { failoverName } from '../failover-record.js';

const texts = z.array(z.string()).readonly();

const requestShape = z.object({
  needs: needsShape.extend({ project: failoverName }),
  /** The tags that keep its images on the standby. */
  tags: texts,
  /** The archives in the bundle, each with the names of its files. */
  copies: z.array(z.object({ path: z.string(), names: texts })),
  /** Of all projects that would fail over together with this one. */
  memoryBytes: z.number(),
});
/** Every candidate receives it, so it contains no container configuration. */
export type StandbyRequest = z.infer<typeof requestShape>;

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
export const checkRoute: RequestRoute<StandbyRequest, Verdict> = {
  name: 'standby-check',
  action: 'check',
  input: requestShape,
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
