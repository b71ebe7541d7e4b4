/**
 * The format of the record of a project that has asked for failover. It contains no secret: those are in the
 * bundle.
 */
import { z } from 'zod';
import { type Codec, codec } from '../../cluster/state/codec.js';
import { Format } from '../../lib/formats/format.js';

/** Checks the name of a Compose project, or `container.NAME`. It becomes a part of a path. */
export const failoverName = z
  .string()
  .regex(/^([a-z0-9][a-z0-9_-]{0,99}|container\.[a-zA-Z0-9][\w.-]{0,179})$/);

/** Checks the version of a bundle. It is random, because a hash would let readers of etcd guess passwords. */
export const bundleVersion = z.string().regex(/^[0-9a-f]{16}$/);

const texts = z.array(z.string()).readonly();
const sentAt = z.iso.datetime().optional();

const addressShape = z.object({ container: z.string(), network: z.string(), address: z.ipv4() });
/** The address of a container in an overlay network. */
export type Address = z.infer<typeof addressShape>;
const addresses = z.array(addressShape).readonly();

const TAKEOVER_STEPS = [
  'attaching its volumes',
  'creating its containers',
  'starting its containers',
] as const;
export type TakeoverStep = (typeof TAKEOVER_STEPS)[number];

export const failoverRecord = codec('failover', {
  name: failoverName,
  /** The host that runs the project. */
  node: z.string(),
  /** The host that takes over. Null: none can, and `problems` says why. */
  standby: z.string().nullable(),
  /**
   * The bundle that the standby has, or that a takeover starts. Null while none is complete: then nothing may
   * fail over.
   */
  version: bundleVersion.nullable(),
  /** When the standby has received `version`. */
  sentAt,
  /**
   * The last complete bundle, while `version` is null. It may not understand the data any more, so only a
   * user's command starts it.
   */
  former: z.looseObject({ standby: z.string(), version: bundleVersion, running: texts, sentAt }).optional(),
  /** From a failover until its new host has searched for a standby. The old host is the standby meanwhile. */
  seeksStandby: z.boolean().optional(),
  /** A user has asked for the failover, so the standby does not wait for the lost host. */
  isRequested: z.boolean().optional(),
  /** The files of Compose of which the standby has another version. A failover leaves those as they are. */
  differentFiles: texts.optional(),
  /** From whom a failover would separate it, with the remedies. It fails over all the same. */
  separations: texts.optional(),
  /** Why it is unready, with the remedies. They stop no takeover: `standby` and `version` decide that. */
  problems: texts,
  /** The names of the containers that should run. A shutdown of the host does not change them. */
  running: texts,
  /**
   * The names of the containers that have run, and do not now. They stay in `running` too until the stop has
   * lasted for FAILOVER_AFTER, because it may be a part of a restart.
   */
  stopped: texts.optional(),
  /** The names of the openebs volumes that its containers mount. */
  volumes: texts,
  /** The IDs of its containers, and the host that has recorded them. New containers need a new bundle. */
  observed: z.looseObject({ node: z.string(), containers: texts }).optional(),
  /** Those of its running containers. */
  addresses: addresses.optional(),
  /** Those that they had before, the newest first. A client may still remember one. */
  formerAddresses: addresses.optional(),
  /** A container was created since a host has written the record anew, as the target of a move does. */
  isUpdated: z.boolean().optional(),
  /** Counts its failovers. */
  number: z.int().nonnegative(),
  /** The hosts that run a different project with the same name. Those projects cannot fail over. */
  nameConflicts: texts,
  /** Those of them whose project names the same volumes, and so is a stray copy. */
  strays: texts.optional(),
  /**
   * Set from the decision until the containers run on `node`. In that time, only the takeover writes the
   * record.
   */
  takeover: z
    .looseObject({
      from: z.string(),
      state: z.enum(['starting', 'failed']),
      problem: z.string().optional(),
      step: z.enum(TAKEOVER_STEPS).optional(),
      /** The addresses that the project had on `from`. Nobody answers there any more. */
      lostAddresses: addresses.optional(),
      /** The project failed on `from` too, so it does not return there while `node` is alive. */
      isFinal: z.boolean().optional(),
      /** The project does not start on `node`, so `from` may take it back. */
      mayReturn: z.boolean().optional(),
    })
    .optional(),
});

/** A project or a single container with the label `openebs.failover`. */
export type FailoverRecord = typeof failoverRecord extends Codec<infer Value> ? Value : never;

/** A host has stopped its plugin on purpose. Only the existence of the record counts. */
export const pauseFormat = new Format('failover pause', z.object({ since: z.string() }));

/**
 * The codec of the record that tells a host which project it has lost. That host deletes it when it has
 * removed the containers.
 */
export const projectEviction = codec('project eviction', {
  name: failoverName,
  /** The name of the host that has taken over. */
  to: z.string(),
  volumes: texts,
  /** The IDs of the containers that the old host has recorded, if it has. */
  containers: texts.optional(),
});

/** A project that has failed over from a host. */
export type ProjectEviction = typeof projectEviction extends Codec<infer Value> ? Value : never;
