/**
 * The requests that the plugin of the receiving host serves for a project. Everything else uses its engine.
 */
import { Readable } from 'node:stream';
import { buffer, text } from 'node:stream/consumers';
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { parseJson } from '../../../lib/json.js';
import { sleep } from '../../../lib/sleep.js';
import { parseSnapshotName } from '../../../lib/snapshot-names.js';
import type { LinkRoutes, RequestRoute, Route } from '../../../cluster/link/link.js';
import { isLost } from '../../../volumes/records/liveness.js';
import { isInCutover } from '../../../volumes/records/moving.js';
import { requireSharedEngine } from '../../shared-engine.js';
import { keepImages } from '../snapshots/kept-images.js';
import { type Manifest, manifestShape } from '../model/manifest.js';
import { parseProjectName } from '../model/name.js';
import { type Needs, needsShape } from '../preflight/needs.js';
import { type PreflightResult, preflightResultShape } from '../preflight/result.js';
import type { ProjectDeps } from '../deps.js';
import { directoryRoute, receiveDirectory } from './own-directories.js';
import { pathsRoute, setPaths } from './path-mounts.js';
import { relabelRoute, relabelVolume } from './volume-labels.js';

/** Asks a host about blockers to a project. */
interface Question {
  readonly needs: Needs;
  /** Those of its openebs volumes. */
  readonly volumeIds: readonly string[];
  readonly lineage?: string | undefined;
  readonly snapshots: readonly Pick<Manifest, 'name' | 'createdAt'>[];
}

/** The blockers that a host has found. */
export interface Answer extends PreflightResult {
  /** The names of its snapshots of another project with this name. */
  readonly snapshots: readonly string[];
  /** The names of its snapshots of this project that the sent ones would replace, although they differ. */
  readonly nameConflicts: readonly string[];
  /** A host of an earlier version does not say so, and gets the holes of files as zeros. */
  readonly takesSparseFiles?: boolean | undefined;
}

/** Asks a host whether it can take a project with its snapshots. */
export const preflightRoute: RequestRoute<Question, Answer> = {
  name: 'project-check',
  action: 'send a project to',
  input: z.object({
    needs: needsShape,
    volumeIds: z.array(z.string()),
    lineage: z.string().optional(),
    snapshots: z.array(z.object({ name: z.string(), createdAt: z.string() })),
  }),
  output: preflightResultShape.extend({
    snapshots: z.array(z.string()),
    nameConflicts: z.array(z.string()),
    takesSparseFiles: z.boolean().optional(),
  }),
  timeoutMs: 60_000,
};

/** Takes the names of volumes, and answers when the host can mount them. */
export const volumesRoute: RequestRoute<readonly string[], null> = {
  name: 'project-volumes',
  action: 'wait for the volumes on',
  input: z.array(z.string()),
  output: z.null(),
};

/** Takes a path, and its tar archive as the body. Answers when the disk has it. */
export const fileRoute: Route<string> = {
  name: 'project-file',
  action: 'send a file of a project to',
  input: z.string().startsWith('/'),
  timeoutMs: 150_000,
};

/** Takes the name of a project, and manifests as its body, which can be too large for a request. */
const historyRoute: Route<string> = {
  name: 'project-history',
  action: 'send the snapshots of a project to',
  input: z.string(),
};

const POLL_MS = 100;
/** Releasing a volume first flushes the page cache, which can be slow. */
const RELEASE_MS = 120_000;

/** Lets other hosts send projects to this one. */
export function serveReceiving(ctx: Ctx, link: LinkRoutes, deps: ProjectDeps): void {
  link.serveRequest(ctx, preflightRoute, async (caller, { input }) => {
    requireSharedEngine(deps);
    const present = await deps.store.list(parseProjectName(input.needs.project));
    const result = await deps.preflight.check(caller, input.needs);
    return { ...result, ...snapshotsInTheWay(present, input), takesSparseFiles: true };
  });
  link.serveRequest(ctx, volumesRoute, (caller, { input }) =>
    untilMountable(caller, deps, input).then(() => null),
  );
  link.serveStream(ctx, fileRoute, async (caller, { input, body }) => {
    requireSharedEngine(deps);
    await deps.userDisk.unpack(caller, input, await buffer(body));
    return Readable.from([]);
  });
  link.serveStream(ctx, directoryRoute, async (caller, { input, body }) => {
    requireSharedEngine(deps);
    const notes = await receiveDirectory(caller, deps, input, body);
    return Readable.from([Buffer.from(JSON.stringify(notes))]);
  });
  link.serveRequest(ctx, pathsRoute, async (caller, { input }) => {
    requireSharedEngine(deps);
    await setPaths(caller, deps, input);
    await deps.pathMounts.mount(
      caller,
      input.volumes.map(({ name }) => name),
    );
    return null;
  });
  link.serveRequest(ctx, relabelRoute, async (caller, { input }) => {
    requireSharedEngine(deps);
    await relabelVolume(caller, deps, input);
    return null;
  });
  link.serveStream(ctx, historyRoute, async (caller, { from, input, body }) => {
    requireSharedEngine(deps);
    await addHistory(caller, deps, parseProjectName(input), await text(body));
    await deps.tracker.adopt(caller, input, from);
    for (const extension of deps.reports.extensions) await extension.takeOver?.(caller, input, from);
    // Its containers have come before its files, so these count as missing until now.
    deps.tracker.lookAgain(input);
    return Readable.from([]);
  });
}

/** A failover leaves the project's own snapshots on its old host. They are no blocker to its return. */
export function snapshotsInTheWay(
  { manifests, damaged }: { readonly manifests: readonly Manifest[]; readonly damaged: readonly string[] },
  { lineage, snapshots, volumeIds }: Pick<Question, 'lineage' | 'snapshots' | 'volumeIds'>,
): Pick<Answer, 'snapshots' | 'nameConflicts'> {
  const isSameProject = manifests.some((one) =>
    volumeIds.length === 0
      ? lineage !== undefined && one.lineage === lineage
      : one.volumes.some(({ id }) => id !== null && volumeIds.includes(id)),
  );
  if (!isSameProject)
    return { snapshots: [...manifests.map(({ name }) => name), ...damaged], nameConflicts: [] };
  const nameConflicts = manifests.filter(({ createdAt, name }) =>
    snapshots.some((sent) => sent.name === name && sent.createdAt !== createdAt),
  );
  return { snapshots: [], nameConflicts: nameConflicts.map(({ name }) => name) };
}

/**
 * Adds snapshots to those that another host has of a project, and keeps their images there. That host then
 * adopts the project, also without any snapshot. It can be repeated.
 */
export async function sendHistory(
  ctx: Ctx,
  { link }: ProjectDeps,
  { project, node }: { readonly project: string; readonly node: string },
  manifests: readonly Manifest[],
): Promise<void> {
  const body = Readable.from([Buffer.from(JSON.stringify(manifests))]);
  await text(await link.stream(ctx, node, historyRoute, { input: project, body }));
}

async function addHistory(ctx: Ctx, deps: ProjectDeps, project: string, json: string): Promise<void> {
  // The error of a parser could quote a password.
  const { data: history } = z.array(manifestShape).safeParse(parseJson(json));
  if (!history) throw new AppError('invalid_argument', 'it cannot read them: upgrade its plugin');
  for (const sent of history) {
    // After a failover, both hosts have numbered snapshots of their own.
    const { manifests } = await deps.store.list(project);
    const last = manifests.findLast(
      ({ createdAt, name }) => name !== sent.name && createdAt <= sent.createdAt,
    );
    const sequence = Math.max(sent.sequence, (last?.sequence ?? 0) + 1);
    const manifest = { ...sent, project, name: parseSnapshotName(sent.name), sequence };
    await keepImages(ctx, deps, manifest);
    await deps.store.save(manifest);
  }
}

/**
 * Waits until no other host uses these volumes, none is in a cutover, and this host has their newest records.
 * A lost host releases nothing, and the mount takes over from it. After a timeout it returns without an
 * error: starting a container then reports the cause.
 */
export async function untilMountable(ctx: Ctx, deps: ProjectDeps, names: readonly string[]): Promise<void> {
  const { node, records } = deps;
  const end = performance.now() + RELEASE_MS;
  for (const name of names)
    for (;;) {
      const volume = await records.fetch(ctx, name);
      if (volume === null || performance.now() > end) break;
      const user = records.usedBy(volume) ?? node;
      if ((user === node || isLost(deps, user)) && !isInCutover(volume)) break;
      await sleep(POLL_MS, ctx.signal);
      ctx.signal.throwIfAborted();
    }
}
