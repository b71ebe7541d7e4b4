/** Asks the engine what a container has written outside of its mounts, into its writable layer. */
import type { IncomingHttpHeaders } from 'node:http';
import { posix } from 'node:path';
import type { Readable } from 'node:stream';
import type Docker from 'dockerode';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { asList, asObject, asText, parseJson } from '../lib/json.js';
import { call, openStream, orAbsent, readUpTo, request } from './engine-call.js';

/** A file or directory that differs from the image. */
export interface ChangedPath {
  readonly path: string;
  /** False if the image has this path too. */
  readonly isAdded: boolean;
  /** Set if only the image has it. */
  readonly isDeleted?: boolean;
}

type Answer = Readable & { readonly headers: IncomingHttpHeaders };

/** About 50,000 paths. A container can have millions. */
const MAX_CHANGES_BYTES = 4 * 2 ** 20;
const KINDS = { added: 1, deleted: 2 };
/** Go's `fs.ModeDir`. */
const DIRECTORY_MODE = 2 ** 31;

/** For a list or a sum, the engine walks through all files of the image. */
const WALK_TIMEOUT_MS = 120_000;

export class TooManyChangesError extends AppError {
  constructor(id: string) {
    super('unavailable', `container ${id} has changed too many files to list them`);
  }
}

/** The engine also lists each directory above a changed file. */
export function leavesOf(changes: readonly ChangedPath[]): ChangedPath[] {
  const parents = new Set(changes.map(({ path }) => posix.dirname(path)));
  return changes.filter(({ path }) => !parents.has(path));
}

export function readChangedPaths(
  ctx: Ctx,
  docker: Docker,
  id: string,
  maxBytes = MAX_CHANGES_BYTES,
): Promise<ChangedPath[]> {
  const read = async (signal: AbortSignal) => {
    const answer = await openStream(docker, `/containers/${id}/changes`, signal);
    const bytes = await readUpTo(answer, maxBytes);
    if (bytes.length > maxBytes) throw new TooManyChangesError(id);
    return asList(parseJson(bytes.toString()))
      .map(asObject)
      .map(({ Kind, Path }) => ({
        path: asText(Path),
        isAdded: Kind === KINDS.added,
        ...(Kind === KINDS.deleted && { isDeleted: true }),
      }));
  };
  return call(
    ctx,
    `list the changes of container ${id}`,
    (signal) => orAbsent(() => read(signal), []),
    WALK_TIMEOUT_MS,
  );
}

export function readLayerBytes(ctx: Ctx, docker: Docker, id: string): Promise<number> {
  const read = async (signal: AbortSignal) => {
    const { SizeRw } = asObject(
      await request(docker, `/containers/${id}/json`, signal, { query: { size: 1 } }),
    );
    return typeof SizeRw === 'number' ? Math.max(0, SizeRw) : 0;
  };
  return call(ctx, `measure container ${id}`, (signal) => orAbsent(() => read(signal), 0), WALK_TIMEOUT_MS);
}

export function readFileBytes(ctx: Ctx, docker: Docker, id: string, path: string): Promise<number> {
  const read = async (signal: AbortSignal) => {
    const options = { method: 'HEAD', query: { path } } as const;
    const answer = (await openStream(docker, `/containers/${id}/archive`, signal, options)) as Answer;
    answer.resume();
    const header = Buffer.from(asText(answer.headers['x-docker-container-path-stat']), 'base64');
    const { mode, size } = asObject(parseJson(header.toString()));
    return typeof size === 'number' && Number(mode) < DIRECTORY_MODE ? size : 0;
  };
  return call(ctx, `measure a file of container ${id}`, (signal) => orAbsent(() => read(signal), 0));
}
