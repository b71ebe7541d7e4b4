/**
 * The formats of the records about containers, their events, and what the registrator proposes for them. They
 * are a part of `records` (records.ts).
 */
import { z } from 'zod';
import { codec } from './codec.js';

/** The rules for merging several proposals into one value (registrator/backends/common.ts). */
export const mergeRules = ['min', 'first', 'union'] as const;

const formerContainer = z.object({
  /** The Compose project. Each container also has an entry in which this is empty. */
  project: z.string(),
  /** The name of the container, or that of its service if `project` is set. */
  name: z.string(),
  wasInProject: z.boolean(),
  node: z.string(),
  /** The host name inside the container. */
  hostname: z.string(),
  /** The directories and devices of its host that it used. */
  paths: z.array(z.string()),
  volumes: z.array(z.string()),
  /** Its placement labels. */
  placement: z.string(),
  /** Milliseconds since 1970. */
  at: z.number(),
});

/** A container that was stopped, renamed or removed. */
export type FormerContainer = z.infer<typeof formerContainer>;

export const containerRecords = {
  inventory: codec('inventory', {
    /** Revision of shared state before the host listed its containers. */
    listedAt: z.int().nonnegative(),
    containers: z
      .array(
        z.object({
          id: z.string(),
          name: z.string(),
          image: z.string(),
          /** Names of its volumes that belong to this plugin. */
          volumes: z.array(z.string()).readonly(),
          /** Its Compose project. */
          project: z.string().optional(),
          /** Only for display. It is outdated while the plugin of that host does not run. */
          isRunning: z.literal(true).optional(),
          /** Only for display: it is meant to end. */
          isOneTime: z.literal(true).optional(),
        }),
      )
      .readonly(),
    /** The named volumes of Docker's own driver. */
    localVolumes: z.array(z.object({ name: z.string(), project: z.string().optional() })).readonly(),
    /** The plugin has stopped: until it runs again, the host gets no container with one of its volumes. */
    isFinal: z.boolean(),
    /** When that was, by the clock of the host. Only for display. */
    stoppedAt: z.string().optional(),
  }),
  inventoryRequest: codec('inventory request', {}),
  containerName: codec('container name', { node: z.string() }),
  formerContainers: codec('former containers', { containers: z.array(formerContainer) }),
  event: codec('event', {
    node: z.string(),
    type: z.string(),
    action: z.string(),
    actor: z.string(),
    attributes: z.record(z.string(), z.string()),
    scope: z.string(),
    /** Nanoseconds since 1970, by the engine's clock: too long for a number. */
    timeNano: z.string(),
  }),
  proposal: codec('proposal', {
    key: z.string().min(1),
    owner: z.string().min(1),
    value: z.string(),
    /** How to merge different values: the smallest, the one that was proposed first, or a list of all. */
    merge: z.enum(mergeRules),
    /** True: overwrite the key even if somebody else has written it without a proposal. */
    overwrite: z.boolean(),
    /** Where the proposal comes from: policy and object. */
    source: z.string(),
  }),
  sharedKey: codec('shared key', { key: z.string().min(1) }),
} as const;
