/** Checks the arguments of `backup restore`, and turns them into a request. */
import { createHash } from 'node:crypto';
import path from 'node:path';
import type { RestoreRequest } from '../../restore/restore-requests.js';
import { longFormOf } from '../../../../cli/command-line/declaration.js';
import { type Call, exitCodes, Failure } from '../../../../cli/command.js';
import { parsePointInTime, TIME_FORMS } from '../../../../cli/point-in-time.js';
import { forShell, quote } from '../../../../lib/text.js';
import type { FileChoices } from './compose-files.js';
import type { ConsentOptions } from './consent.js';
import type { RestoreCommand } from '../../restore/project/request.js';

export interface RestoreOptions extends FileChoices, ConsentOptions {
  readonly project: string | undefined;
  readonly all: boolean;
  readonly repo: string | undefined;
  readonly at: readonly string[];
  readonly snapshot: string | undefined;
  readonly path: readonly string[];
  readonly as: string | undefined;
  readonly to: string | undefined;
  readonly host: string | undefined;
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
  const { project, all, repo, at, as, to, host, pool, size, restart } = options;
  if (volume !== undefined && project !== undefined)
    throw new Failure(
      exitCodes.usage,
      `--project needs no volume. For one file, write --path ${forShell(volume)} --to .`,
    );
  if ([volume !== undefined, project !== undefined, all].filter(Boolean).length !== 1)
    throw new Failure(exitCodes.usage, 'say what to restore: either VOLUME, --project NAME or --all');
  if (project !== undefined && options.path.length > 0)
    reject(
      options,
      ['as', 'host', 'pool', 'size', 'files', 'filesIn'],
      'does not work with --project and --path',
    );
  else if (volume === undefined) {
    reject(options, ['path', 'to', 'restart'], 'works only with one VOLUME, or with --project and --path');
    reject(
      options,
      ['as', 'size'],
      'works only with one VOLUME: "docker openebs backup ls --all" lists them',
    );
  } else reject(options, ['files', 'filesIn'], 'works only with --project or --all');
  if (to !== undefined) reject(options, ['as', 'host', 'pool', 'size', 'restart'], 'does not work with --to');
  const directory = to === undefined ? undefined : path.resolve(to, volume ?? '');
  return {
    repository: repo,
    volume,
    project,
    ...readPoints(at),
    paths: options.path,
    as,
    directory,
    node: host,
    pool,
    size,
    restart,
  };
}

/** Takes the options as they were typed, because `--at 7d` means another time in each run. */
export function commandOf({ at, files, filesIn, host, pool, project, repo }: RestoreOptions): RestoreCommand {
  const typed = JSON.stringify([project, repo, at, host, pool, files, filesIn && path.resolve(filesIn)]);
  return { project, fingerprint: createHash('sha256').update(typed).digest('hex') };
}

/** The values of `--at` are IDs, and at most one time. */
export function readPoints(typed: readonly string[]): Pick<RestoreRequest, 'atMs' | 'ids'> {
  // An ID such as 1234567d also looks like an age. A shorter one could be an age without its unit.
  const ids = typed.filter((text) => /^[0-9a-f]{8,}$/.test(text));
  const times = typed.filter((text) => !ids.includes(text));
  const [atMs, ...more] = times.map((text) => parsePointInTime(text, Date.now()));
  const invalid = times.find((text) => parsePointInTime(text, 0) === undefined);
  if (invalid !== undefined)
    throw new Failure(
      exitCodes.usage,
      `invalid --at ${quote(invalid)}: use an ID from "backup ls", ${TIME_FORMS}`,
    );
  if (more.length > 0) throw new Failure(exitCodes.usage, '--at takes several IDs, but only one time');
  return { atMs, ids };
}

function reject(options: RestoreOptions, fields: readonly (keyof RestoreOptions)[], why: string): void {
  const given = fields.find((field) =>
    [options[field]].flat().some((value) => value !== undefined && value !== false),
  );
  if (given !== undefined) throw new Failure(exitCodes.usage, `${longFormOf(given)} ${why}`);
}
