/** Checks the options of `project protect`. That needs no scan of the project, so it comes first. */
import type { VolumeRecord } from '../../../cluster/state/records.js';
import { poolPattern } from '../../../config/values.js';
import {
  describeDifferenceIn,
  parseOptions,
  rejectUnknownOptions,
  type VolumeOptions,
} from '../../../config/volume-options/options.js';
import { AppError } from '../../../errors.js';
import { quote } from '../../../lib/text.js';
import { normalizeSchedule, scheduleSyntax } from '../../../lib/time-schedule.js';
import { INSTANT_POOL } from '../../../volumes/pools/instant-pool.js';
import { optionsOf } from '../../../volumes/records/volume.js';
import { growsWithDisk } from '../../../volumes/space/disk-size.js';
import { rejectUnfitOptions, withoutSizeLimit } from '../../imports/front.js';
import type { ProjectDeps } from '../deps.js';

type Options = Readonly<Record<string, string>>;

export interface GivenOptions {
  /** The texts of `-o`: schedules of the project, and options of its new volumes. */
  readonly options: Options;
  /** The pool of all its volumes, also of those that it has already. */
  readonly pool?: string | undefined;
}

export interface CheckedOptions {
  readonly ofProject: Options;
  readonly ofVolumes: Options;
  /** The options of the project that follow from `--pool`, unless the user gives them. */
  readonly ofPool: Options;
}

/** @throws `invalid_argument`; `not_found` or `unavailable` if the pool cannot be used */
export async function checkOptions(deps: ProjectDeps, given: GivenOptions): Promise<CheckedOptions> {
  const readers = new Map([
    ['snapshots', readSnapshotSchedule],
    ['updates', readKeptUpdates],
    ...deps.reports.extensions.flatMap((extension) => Object.entries(extension.options ?? {})),
  ]);
  rejectUnknownOptions(Object.keys(given.options), deps.extensions.options, [...readers.keys()]);
  const [ofProject, ofVolumes]: [Record<string, string>, Record<string, string>] = [{}, {}];
  for (const [name, text] of Object.entries(given.options)) {
    const read = readers.get(name);
    if (read) ofProject[name] = read(text);
    else ofVolumes[name] = text;
  }
  rejectUnfitOptions(ofVolumes);
  parseVolumeOptions(deps, ofVolumes);
  return { ofProject, ofVolumes, ofPool: await optionsOfPool(deps, given) };
}

/**
 * For a command that creates no volume. It may repeat the one that has created a volume with these options.
 * @throws `conflict` if they would have no effect
 */
export function rejectUnusedOptions(
  deps: ProjectDeps,
  ofVolumes: Options,
  volumes: readonly VolumeRecord[],
): void {
  const names = Object.keys(ofVolumes);
  if (names.length === 0) return;
  const wanted = parseVolumeOptions(deps, ofVolumes);
  const differences = volumes.map((volume) => {
    // A volume that was resized was created with a smaller size.
    const mayHaveHadIt =
      volume.hasGrown === true && !growsWithDisk(volume) && wanted.sizeBytes < volume.wantedBytes;
    const existing = {
      ...optionsOf(volume),
      sizeBytes: mayHaveHadIt ? wanted.sizeBytes : volume.wantedBytes,
    };
    const difference = describeDifferenceIn(names, existing, wanted, deps.extensions.options);
    return difference && `- volume ${volume.name}: ${difference}`;
  });
  if (differences.includes(undefined)) return;
  throw new AppError('conflict', [
    `nothing was changed: the option ${names.join(', ')} applies only to new volumes, and this command creates none`,
    ...differences.filter((line) => line !== undefined),
    'Leave it out. To change a volume that exists, use "docker openebs volume resize", "volume update", or --pool',
  ]);
}

function parseVolumeOptions({ defaults, extensions }: ProjectDeps, options: Options): VolumeOptions {
  return parseOptions(withoutSizeLimit(options), defaults, extensions.options);
}

async function optionsOfPool(
  { pools, reports }: ProjectDeps,
  { options, pool }: GivenOptions,
): Promise<Options> {
  const named = pool ?? options['pool'];
  if (named === undefined) return {};
  if (!poolPattern.test(named) || (options['pool'] ?? named) !== named)
    throw new AppError(
      'invalid_argument',
      `invalid pool ${quote(named)}: name one of "docker openebs pool ls", and only once`,
    );
  // `choosePool` checks that one, because it may be missing.
  if (named !== INSTANT_POOL) await pools.of(named).disk();
  if (pool === undefined || pools.of(pool).hasHost) return {};
  return Object.fromEntries(
    reports.extensions.flatMap((one) => Object.entries(one.optionsInSharedPool ?? {})),
  );
}

function readSnapshotSchedule(text: string): string {
  const schedule = normalizeSchedule(text);
  if (schedule !== null) return schedule || 'none';
  throw new AppError('invalid_argument', `invalid option snapshots ${quote(text)}: use ${scheduleSyntax}`);
}

function readKeptUpdates(text: string): string {
  if (/^(none|[1-9]\d?)$/.test(text)) return text;
  throw new AppError(
    'invalid_argument',
    `invalid option updates ${quote(text)}: use a number from 1 to 99, or none`,
  );
}
