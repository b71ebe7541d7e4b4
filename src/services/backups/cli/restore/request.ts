/** Checks the arguments of `backup restore`, and turns them into a request. */
import path from 'node:path';
import type { RestoreRequest } from '../../restore/restore-requests.js';
import { longFormOf } from '../../../../cli/command-line/declaration.js';
import { type Call, exitCodes, Failure } from '../../../../cli/command.js';
import type { FileChoices } from './compose-files.js';
import type { ConsentOptions } from './consent.js';

export interface RestoreOptions extends FileChoices, ConsentOptions {
  readonly project: string | undefined;
  readonly all: boolean;
  readonly repo: string | undefined;
  readonly at: number | undefined;
  readonly id: readonly string[];
  readonly path: readonly string[];
  readonly as: string | undefined;
  readonly to: string | undefined;
  readonly node: string | undefined;
  readonly pool: string | undefined;
  readonly size: string | undefined;
  readonly restart: boolean;
  readonly dryRun: boolean;
}

/**
 * Returns what the user has asked for.
 * @throws Failure `usage` if the options do not fit together
 */
export function requestOf({ names: [volume], options }: Call<RestoreOptions>): RestoreRequest {
  const { project, all, repo, at, id, as, to, node, pool, size, restart } = options;
  if ([volume !== undefined, project !== undefined, all].filter(Boolean).length !== 1)
    throw new Failure(exitCodes.usage, 'say what to restore: either VOLUME, --project NAME or --all');
  if (volume === undefined)
    reject(options, ['path', 'as', 'to', 'size', 'restart'], 'works only with one VOLUME');
  else reject(options, ['files', 'filesIn'], 'works only with --project or --all');
  if (to !== undefined) reject(options, ['as', 'node', 'pool', 'size', 'restart'], 'does not work with --to');
  const directory = to === undefined ? undefined : path.resolve(to, volume ?? '');
  return {
    repository: repo,
    volume,
    project,
    atMs: at,
    ids: id,
    paths: options.path,
    as,
    directory,
    node,
    pool,
    size,
    restart,
  };
}

function reject(options: RestoreOptions, fields: readonly (keyof RestoreOptions)[], why: string): void {
  const given = fields.find((field) =>
    [options[field]].flat().some((value) => value !== undefined && value !== false),
  );
  if (given !== undefined) throw new Failure(exitCodes.usage, `${longFormOf(given)} ${why}`);
}
