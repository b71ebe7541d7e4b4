/**
 * The formats of the values in shared state. Each value is JSON with a `schema` number, which is checked on
 * read. Fields that this version does not know survive a rewrite. A newer schema is rejected with the reason,
 * and never rewritten (codec.ts). What each record is for: keys.ts.
 */
import { isIP } from 'node:net';
import { z } from 'zod';
import { poolPattern } from '../../config/values.js';
import { notificationKinds } from '../notifications/notification-kinds.js';
import { sectorSizes } from '../../config/volume-options/mkfs-options.js';
import { directoryOptions, recordedOptions } from '../../config/volume-options/options.js';
import { VOLUME_ID } from '../../dataplane/volume-id.js';
import { clusterRecords } from './cluster-records.js';
import { type Codec, codec } from './codec.js';
import { containerRecords } from './container-records.js';
import { bytes, nodeRecords } from './node-records.js';

/**
 * Values of records become parts of paths, of container specs, and of arguments for programs that run as
 * root. These patterns prevent a damaged or hostile record from injecting other paths or arguments.
 */
const id = z.string().regex(/^[a-z0-9][a-z0-9-]{0,40}$/);
export { id as idShape };
/** Any other ID could name a directory beside the mountpoints (dataplane/mounts/mountpoints.ts). */
const volumeId = z.string().regex(VOLUME_ID);
const pool = z.string().regex(poolPattern);
const iqn = z.string().regex(/^iqn\.[a-z0-9.:-]{1,200}$/);
const account = z.string().regex(/^[A-Za-z0-9_-]{1,128}$/);

/**
 * The data of a volume in one pool. Replicas are part of the volume's record, so each transaction that
 * attaches a volume also checks where its data is, and no host ever knows a volume without its replicas.
 */
const replica = z.looseObject({
  /** The host with the pool; null for a pool that all hosts share. */
  node: z.string().nullable(),
  /**
   * Only in a shared pool: the host that runs the storing plan. It is the last host that has requested a
   * change of the data.
   */
  controller: z.string().optional(),
  pool,
  /** The size that the data has now. */
  sizeBytes: recordedOptions.sizeBytes,
  /**
   * The current size of the file system. It is set only after the data has grown, until the file system has
   * grown too.
   */
  fileSystemBytes: recordedOptions.sizeBytes.optional(),
  /**
   * Missing data is an error only in the state `ready`. In the other states the data may not exist yet
   * (`creating`), still be in the trash (`restoring`), not be in its final place (`cutover`), or already be
   * deleted (`deleting`).
   */
  state: z.enum(['creating', 'restoring', 'cutover', 'ready', 'deleting']),
  /** Each deliberate change of the data's size or place adds one. */
  generation: z.int().positive(),
});

export type ReplicaRecord = z.infer<typeof replica>;

/** An operation has locked the volume: no other operation can start on it, and nobody can remove it. */
const reservation = z.looseObject({
  /** ID and kind of the operation, and the node that runs it. */
  operation: id,
  kind: z.string(),
  node: z.string(),
  /**
   * none: containers use the volume as always. mounted: that node keeps it mounted, as it does for a
   * container. exclusive: no host may attach it.
   */
  hold: z.enum(['none', 'mounted', 'exclusive']),
});

/** The part of a volume's record that names the operation which has reserved it. */
export type Reservation = z.infer<typeof reservation>;

/**
 * An operation writes files into the volume, and no container may mount it before they are complete
 * (operations/populating/).
 */
const populating = z.looseObject({
  /** ID and kind of the operation, and the node that runs it. */
  operation: id,
  kind: z.string(),
  node: z.string(),
  /** The snapshot with the former data. A new volume has none. */
  snapshot: z.string().optional(),
});

/** The part of a volume's record that says that its files are incomplete. */
export type PopulatingMark = z.infer<typeof populating>;

/** What the record of a volume gets when it moves to the trash. */
const deletion = z.object({
  /** RFC 3339, by the clock of the host with the data. */
  deletedAt: z.string(),
  /**
   * RFC 3339. An estimate for display, valid if the plugin keeps running. The host with the data decides
   * (volumes/trash/expiry.ts).
   */
  expiresAt: z.string(),
  /** The space that a purge frees in the pool. */
  allocatedBytes: bytes,
  /** Its host is deleting the data, so the volume can no longer be restored. */
  isPurging: z.boolean(),
  /** Why its host has begun the purge. Missing if a user has asked for it. */
  cause: z.object({ why: z.string(), isEarly: z.boolean() }).optional(),
});

/** A volume that the plugin has purged from the trash before its time. */
export const earlyDeletionShape = z.object({
  volumeId,
  name: z.string(),
  pool: z.string(),
  /** The name of the host that has purged it. */
  host: z.string(),
  allocatedBytes: bytes,
  /** RFC 3339. */
  purgedAt: z.string(),
  why: z.string(),
});

export type EarlyDeletion = z.infer<typeof earlyDeletionShape>;

/** The part of a volume's record that is about its time in the trash. */
export type DeletionMark = z.infer<typeof deletion>;

const { sizeBytes: wantedBytes, pool: _pool, ...fixedOptions } = recordedOptions;

/** Services add fields of their own (volumes/records/volume-fields.ts). */
const volumeShape = {
  name: z.string().regex(/^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,254}$/),
  /** Short, lower case, unique: part of the names of containers, files and IQNs. */
  id: volumeId,
  ...fixedOptions,
  /** The size that the user has asked for. */
  wantedBytes,
  /** The data has grown at least once, so the volume was created with a smaller size. */
  hasGrown: z.boolean().optional(),
  /** Why the last growth failed, or why the file system cannot grow now. */
  growthFailure: z.string().optional(),
  /** The host that uses the volume cannot grow its file system while it is mounted. */
  growsAtNextMount: z.boolean().optional(),
  /** The growth before a mount was refused or has failed. No mount tries it again until the next resize. */
  offlineGrowthFailed: z.boolean().optional(),
  /**
   * Containers use the first one, the active replica. Any others belong to an operation, which creates and
   * deletes their data.
   */
  replicas: z.tuple([replica], replica).readonly(),
  /** The sector size of its device. */
  sectorBytes: z.literal(sectorSizes).default(512),
  /** The directory options that the user has set explicitly. */
  given: z.array(z.enum(directoryOptions)).readonly().optional(),
  /** The original name of the RBD image from which the volume, or the origin of this clone, was imported. */
  importedImage: z.string().optional(),
  /** creating: the target does not run yet. removing: cannot be canceled. */
  status: z.enum(['creating', 'ready', 'removing']),
  reservation: reservation.optional(),
  populating: populating.optional(),
  /** Set until a clone has its data, which the operation `clone` copies from the volume with this ID. */
  cloning: z.object({ originId: volumeId }).optional(),
  /**
   * The fields of the options that `volume update` has changed. A repeated create may still name their first
   * values.
   */
  updated: z.array(z.string()).readonly().optional(),
  /** Set with the status `removing`: its host keeps the data for TRASH_KEEP. */
  goesToTrash: z.boolean().optional(),
  /**
   * Only in a shared pool: the TRASH_KEEP of the host that has removed it. No other host purges it earlier.
   */
  keepMs: z.number().nonnegative().optional(),
  /** It was created empty while the trash had an earlier volume of its name, with this ID. */
  replaces: volumeId.optional(),
  /** A restore, an import or a clone has given it its files, so it is no empty replacement. */
  isPopulated: z.literal(true).optional(),
  /** Its files were copied to a local volume or a directory, so its removal has lost nothing. */
  isExported: z.boolean().optional(),
  /** Only in the trash. */
  deletion: deletion.optional(),
  /** True once mkfs has succeeded. After that, mkfs never runs again. */
  formatted: z.boolean(),
  /** Epoch of the newest attachment. Each new attachment adds one. */
  epoch: z.int().nonnegative(),
  /**
   * The newest attachment, kept after its release. Unlike the epoch, `number` grows even if a host attaches
   * again with its previous account. No other host has attached the volume after number `after`, or after the
   * time `since` (RFC 3339, by that host's clock).
   */
  lastUse: z
    .object({
      node: z.string(),
      number: z.int().positive(),
      after: z.int().nonnegative(),
      since: z.string(),
    })
    .optional(),
  /**
   * A host has lost the volume in a takeover, and can still write to the shared pool. Unset once that host is
   * fenced.
   */
  needsFence: z.boolean().optional(),
  /** RFC 3339. */
  createdAt: z.string(),
  /**
   * Why the volume's host cannot create or restore it. The host that waits for the volume reports this. Unset
   * once the replica is ready.
   */
  failure: z.string().optional(),
};

/** The names of the fields of a volume's record that belong to no service. */
export const coreVolumeFields = Object.keys(volumeShape);

/** The codec of each kind of record. keys.ts says where each is stored. */
export const records = {
  ...clusterRecords,
  ...containerRecords,
  ...nodeRecords,
  volume: codec('volume', volumeShape),
  target: codec('target', {
    volume: z.string(),
    volumeId,
    node: z.string(),
    iqn,
    address: z.string().refine((value) => isIP(value) !== 0, 'not an IP address'),
    port: z.int().min(1).max(65_535),
    /**
     * Bytes of the volume's free space for which its pool has no room. Another host that mounts the volume
     * reserves them with a file, so that containers cannot write more than the pool can store
     * (dataplane/file-systems/balloon.ts).
     */
    balloonBytes: z.int().nonnegative().optional(),
    /**
     * The container is stopped, because no other host needs it (VSM_IDLE). For display only: the target's
     * host does not read it.
     */
    isAsleep: z.boolean().optional(),
    /** Its container still has the volume's former name in its label. */
    isRenamed: z.boolean().optional(),
  }),
  sharedVolume: codec('shared volume', { volume: z.string() }),
  givenUpVolume: codec('given-up volume', { volume: z.string() }),
  attachment: codec('attachment', {
    volume: z.string(),
    volumeId,
    node: z.string(),
    epoch: z.int().nonnegative(),
    initiatorIqn: iqn,
    chapUser: account,
    chapSecret: account,
    /**
     * The target has admitted this account, and has noted that on its host. If the note is missing later,
     * somebody has restored an earlier state of that host (volumes/using/attach.ts).
     */
    admitted: z.boolean().optional(),
    /** The target accepts this CHAP account only from this IP address (cluster/rotation/rotation.ts). */
    onlyFrom: z.string().optional(),
    /** RFC 3339. */
    attachedAt: z.string(),
  }),
  /**
   * Tells a node that it lost a volume while it was unavailable. The record stays until the node has removed
   * the volume's device. With `incompleteIn` the node also removes the volume's files, and with `isLost` its
   * target.
   */
  eviction: codec('eviction', {
    volume: z.string(),
    volumeId,
    /** Epoch of the attachment that is no longer valid. */
    epoch: z.int().nonnegative(),
    /** Set if the volume was never created completely: the pool in which the node must delete its data. */
    incompleteIn: pool.optional(),
    /** Set if the node stored the volume, and the user has confirmed that the data is lost. */
    isLost: z.boolean().optional(),
  }),
  operation: codec('operation', {
    id,
    /** Name of its `OperationKind`. */
    kind: z.string(),
    /** The name of the volume or project that the operation works on. For display only. */
    subject: z.string(),
    /** Set for a child: the operation that has begun it. */
    parent: z
      .object({
        id,
        /** What the parent calls this child. */
        child: z.string(),
        /** The step of the parent for which the child waits in `awaitParent`. */
        step: z.string().optional(),
      })
      .optional(),
    volumes: z.array(z.object({ name: z.string(), id })).readonly(),
    /** The host that runs it now. */
    node: z.string(),
    /** Their format depends on the kind. */
    parameters: z.unknown(),
    /** The last state that its steps have saved. After the end, it is the result. */
    checkpoint: z.unknown().optional(),
    state: z.enum(['running', 'succeeded', 'failed', 'canceled']),
    /** Name of the step that runs, or has run last; empty before the first one. */
    step: z.string(),
    /** How often that step has begun, also in earlier processes. */
    attempts: z.int().nonnegative(),
    /** False once a step has started that cannot be undone. */
    canCancel: z.boolean(),
    /**
     * The final state. It is set after the last step, while the operation cleans up and releases its volumes.
     */
    ending: z.enum(['succeeded', 'failed', 'canceled']).nullable(),
    /** The progress of the current step, in bytes; null if the step reports none. */
    progress: z.object({ doneBytes: bytes, totalBytes: bytes, activity: z.string().optional() }).nullable(),
    /** Why it has failed, or why its step is being retried; empty: no error. */
    error: z.string(),
    /** The hosts that may have suspended containers for it. */
    suspendedOn: z.array(z.string()).readonly().optional(),
    /** What has happened to those containers meanwhile. At its end, the runner adds that to `remarks`. */
    containerNotes: z.array(z.string()).readonly().optional(),
    /** What the user should know about its result, one fact in each item. */
    remarks: z.array(z.string()).readonly(),
    /** RFC 3339. */
    createdAt: z.string(),
    endedAt: z.string().nullable(),
  }),
  placement: codec('placement', {
    /** In the syntax of the setting PLACEMENT. */
    options: z.string().max(2000),
  }),
  earlyDeletion: codec('earlyDeletion', earlyDeletionShape.shape),
  notification: codec('notification', {
    kind: z.enum(notificationKinds),
    /**
     * A secret, because anybody who knows the URL can report a success. The field's name hides it in all
     * listings (admin/redact.ts). Missing after a restore.
     */
    secretUrl: z.url().optional(),
    isForFailuresOnly: z.boolean(),
    /** Missing once a call has succeeded again. */
    failure: z
      .object({
        at: z.string(),
        reason: z.string(),
        /** How many calls in a row have failed. */
        count: z.number().optional(),
        /** Until then, no host calls the URL by itself. */
        retryAt: z.string().optional(),
      })
      .optional(),
    /** The events that it has not accepted yet, the oldest first. */
    queue: z
      .array(
        z.object({
          id: z.string(),
          outcome: z.enum(['event', 'warning']),
          text: z.string(),
          fields: z.record(z.string(), z.string()).optional(),
        }),
      )
      .optional(),
    /** The successes since its last summary. `texts` has only the newest ones. */
    successes: z.object({ count: z.number(), texts: z.array(z.string()) }).optional(),
    summarizedAt: z.string().optional(),
    /** The problems whose beginning it has been told. `node` is empty unless only that host can find one. */
    announced: z
      .array(
        z.object({
          id: z.string(),
          node: z.string(),
          subject: z.string(),
          title: z.string(),
          isOutage: z.boolean(),
          /** The ID that its problem has now, if `id` is from before findings had codes. */
          currentId: z.string().optional(),
        }),
      )
      .optional(),
  }),
} as const;

/** The type of the records of one kind. */
type Decoded<Kind extends keyof typeof records> =
  (typeof records)[Kind] extends Codec<infer Value> ? Value : never;

/** What a host reports about its member of etcd. */
export type PeerRecord = Decoded<'peer'>;

/** Which member of etcd a host must run. */
export type DutyRecord = Decoded<'duty'>;

/** The lock of the host that may change the members of etcd. */
export type ManagerRecord = Decoded<'manager'>;

/** A token with which hosts can join. */
export type JoinTokenRecord = Decoded<'joinToken'>;

/** The teardown of the cluster that is in progress. */
export type TeardownRecord = Decoded<'teardown'>;

/** The rotation of the certificate authority that is in progress. */
export type RotationRecord = Decoded<'rotation'>;

/** The last step of a rotation that a host has completed. */
export type RotationProgressRecord = Decoded<'rotationProgress'>;

/** A joining host that has received the certificate authority. */
export type PendingJoinRecord = Decoded<'pendingJoin'>;

/** A volume, with its options and its replicas. */
export type VolumeRecord = Decoded<'volume'>;

/** Where the target of a volume listens. */
export type TargetRecord = Decoded<'target'>;

/** Which host uses a volume. */
export type AttachmentRecord = Decoded<'attachment'>;

/** Tells a host which volume it has lost while it was unavailable. */
export type EvictionRecord = Decoded<'eviction'>;

/** An operation, with its current step or its result. */
export type OperationRecord = Decoded<'operation'>;

/** What a host reports about itself. */
export type NodeRecord = Decoded<'node'>;

/** The heartbeat of a host. */
export type AliveRecord = Decoded<'alive'>;

/** The labels and the drain state that users have set for a host. */
export type NodeSettingsRecord = Decoded<'nodeSettings'>;

/** Which containers and local volumes a host has. */
export type InventoryRecord = Decoded<'inventory'>;

/** A URL that the plugin calls to report to its users. */
export type NotificationRecord = Decoded<'notification'>;

/** One Docker event in the journal. */
export type EventRecord = Decoded<'event'>;

/** The value that one registrator wants for a key. */
export type ProposalRecord = Decoded<'proposal'>;
