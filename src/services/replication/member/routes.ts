/**
 * What an operation can ask of a host. No call names a file, an image or a command. A device is used only if
 * it is blank (docs/security.md).
 */
import { z } from 'zod';
import type { Link, RequestRoute } from '../../../cluster/link/link.js';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { versionShape } from '../ceph/admin.js';
import { DAEMONS } from '../ceph/configuration.js';
import { addressShape, memberShape, membersShape, secretShape, settingsShape } from '../record.js';
import { monitorMapShape } from './member-file.js';

export const mediumShape = z.union([
  z.strictObject({ sizeBytes: z.int().positive() }),
  z.strictObject({ device: z.string().max(4096) }),
]);
/** Where a host keeps its copy: in a file of this size, or on this device. */
export type Medium = z.infer<typeof mediumShape>;

const daemonProblemShape = z.object({
  /** `file_missing`: its data or its disk is gone, so no restart helps. */
  code: z.enum(['file_missing', 'not_running']),
  /** A clause, such as `its data is missing`. */
  message: z.string(),
});
/** Why a daemon does not run. */
export type DaemonProblem = z.infer<typeof daemonProblemShape>;

const daemonReportShape = z.object({
  /** Null while it runs. */
  problem: daemonProblemShape.nullable(),
  version: versionShape,
  /** It runs the image of the plugin that the host has now. */
  isCurrent: z.boolean(),
});

const copyShape = memberShape.extend({
  pool: z.string(),
  fsid: z.string(),
  osdUuid: z.string(),
  sizeBytes: z.number(),
  isOnDevice: z.boolean(),
  daemons: z.partialRecord(z.enum(DAEMONS), daemonReportShape),
});
/** A host's copy of a pool. `address` is the one that its daemons use. */
export type Copy = z.infer<typeof copyShape>;

const reportShape = z.object({
  /** The address that the host has now; null if other hosts cannot reach it. */
  address: addressShape.nullable(),
  /** Of the disk of the state directory. */
  freeBytes: z.number(),
  /** Of the Ceph in its plugin; null if it has not run that yet. */
  version: versionShape.nullable(),
  copy: copyShape.nullable(),
});
export type HostReport = z.infer<typeof reportShape>;

const ofPool = z.object({ fsid: z.uuid() });
const nothing = z.null();
const QUICK_MS = 8000;

const route = <Input, Output>(
  name: string,
  action: string,
  shapes: Pick<RequestRoute<Input, Output>, 'input' | 'output' | 'timeoutMs'>,
): RequestRoute<Input, Output> => ({ name, action, ...shapes });

const routes = {
  report: route('replicated-report', 'ask', { input: nothing, output: reportShape, timeoutMs: QUICK_MS }),
  /** Gets the Ceph image, which can take minutes. Returns the version of its Ceph. */
  loadImage: route('replicated-image', 'get the Ceph image on', { input: nothing, output: versionShape }),
  /** Returns why the host cannot become a member. It ignores its copy of the pool `fsid`. */
  findBlockers: route('replicated-blockers', 'check', {
    input: ofPool.extend({ medium: mediumShape }),
    output: z.array(z.string()),
  }),
  /**
   * Listens on the ports of a pool for a minute, or with `port: null` no longer. Returns those that are
   * taken.
   */
  listen: route('replicated-listen', 'test the ports of', {
    input: z.object({ port: settingsShape.shape.port.nullable() }),
    output: z.array(z.number()),
  }),
  /** Returns the addresses at which it cannot connect to all of these ports. */
  connect: route('replicated-connect', 'test the network of', {
    input: z.object({
      addresses: z.array(addressShape).max(32),
      ports: z.array(z.int().min(1024).max(65_535)).max(16),
    }),
    output: z.array(z.string()),
  }),
  /** Makes the host a member that runs no daemon yet. Returns the UUID of its OSD. */
  prepare: route('replicated-prepare', 'reserve the space on', {
    input: z.object({
      pool: settingsShape,
      member: memberShape,
      medium: mediumShape,
      monitorMap: monitorMapShape,
    }),
    output: z.string(),
  }),
  /** Writes the next part of its file, up to this size. Returns how many bytes are left. */
  fill: route('replicated-fill', 'write the file on', {
    input: ofPool.extend({ sizeBytes: z.int().positive() }),
    output: z.number(),
  }),
  /** Creates the data of a daemon, unless it has ever had some, and starts it. */
  start: route('replicated-start', 'start a daemon on', {
    input: ofPool.extend({
      daemon: z.enum(DAEMONS),
      id: z.string().regex(/^[a-z0-9][a-z0-9-]{0,60}$/),
      secret: secretShape.optional(),
    }),
    output: nothing,
  }),
  /** Returns how much its copy can grow to; null for a device. */
  maxSize: route('replicated-max-size', 'check', { input: ofPool, output: z.number().nullable() }),
  /**
   * Extends its file, or with null finds the size of its device. Restarts the OSD if that is new. Returns it.
   */
  grow: route('replicated-grow', 'grow the copy on', {
    input: ofPool.extend({ sizeBytes: z.int().positive().nullable() }),
    output: z.number(),
  }),
  /** Restarts a daemon with the image of the host's plugin, unless it has that. */
  upgrade: route('replicated-upgrade', 'upgrade Ceph on', {
    input: ofPool.extend({ daemon: z.enum(DAEMONS) }),
    output: nothing,
  }),
  /** Restarts its monitor with this list of members, and all its daemons if its own address is new there. */
  setMonitors: route('replicated-monitors', 'change the monitor on', {
    input: ofPool.extend({ monitorMap: monitorMapShape }),
    output: nothing,
  }),
  /** Deletes the data of its monitor, so that `start` makes a new one that joins these members. */
  eraseMonitor: route('replicated-erase-monitor', 'delete the monitor on', {
    input: ofPool.extend({ members: membersShape }),
    output: nothing,
  }),
  /** Deletes its copy of this pool, if it has one. */
  erase: route('replicated-erase', 'delete the copy on', { input: ofPool, output: nothing }),
};

type Routes = typeof routes;
export type Call = keyof Routes;
export type InputOf<Name extends Call> = z.infer<Routes[Name]['input']>;
export type OutputOf<Name extends Call> = z.infer<Routes[Name]['output']>;
/** With this type, the compiler keeps the input and the output of a name together. */
const table: { readonly [Name in Call]: RequestRoute<InputOf<Name>, OutputOf<Name>> } = routes;

/** What a host does for each call. All are idempotent. */
export type MemberHost = {
  readonly [Name in Call]: (ctx: Ctx, input: InputOf<Name>) => Promise<OutputOf<Name>>;
};

/** Calls any host. Its errors name that host. */
export type CallHost = <Name extends Call>(
  ctx: Ctx,
  node: string,
  name: Name,
  input: InputOf<Name>,
) => Promise<OutputOf<Name>>;

export function serveMember(life: Ctx, link: Link, host: MemberHost): void {
  const serve = <Name extends Call>(name: Name, handle: MemberHost[Name]) => {
    link.serveRequest(life, table[name], (ctx, { input }) => handle(ctx, input));
  };
  // The cast: `Object.keys` forgets the names.
  for (const name of Object.keys(routes) as Call[]) serve(name, host[name]);
}

/** @param self this host, whose errors the link passes on without its name */
export function callHosts(link: Link, self: { readonly node: string; name(): string }): CallHost {
  return (ctx, node, name, input) =>
    link.request(ctx, node, table[name], input).catch((cause: unknown) => {
      if (node !== self.node) throw cause;
      const { code, message } = AppError.from(cause);
      throw new AppError(code, `cannot ${table[name].action} host ${self.name()}: ${message}`, { cause });
    });
}
