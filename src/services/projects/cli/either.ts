/** Lets the commands `snapshot ...` act on a project if the user gives `--project`, and else on a volume. */
import { type Call, exitCodes, Failure, type Run } from '../../../cli/command.js';
import type { ForceOption } from '../../../cli/inspect.js';
import type { ListOptions } from '../../../cli/output/listing.js';
import type { WhyOption } from '../../../cli/output/why-kept.js';
import { quote } from '../../../lib/text.js';
import type { YesOption } from '../../../cli/consent.js';
import { withProjectHint } from './open-project.js';
import { type RollbackOptions, rollBackProject } from './rollback.js';
import { listProjectSnapshots, removeProjectSnapshots, snapshotProject } from './snapshots.js';
import type { JsonOf } from '../../../cli/json/shape.js';
import type { removedJson } from '../../../cli/json/common.js';
import type { projectRollbackJson, projectSnapshotJson, projectSnapshotRowJson } from './json.js';

interface ProjectOption {
  readonly project: string | undefined;
}

interface EitherRollbackOptions extends RollbackOptions, ProjectOption {
  readonly at: string | undefined;
}

interface Choice<Options, Json> {
  readonly ofVolume: Run;
  /** Gets the project as its first name. */
  readonly ofProject: Run<Options, Json>;
  /** How many arguments can follow `--project NAME`. */
  readonly maxNames: number;
  readonly isVolumeOptional?: boolean;
}

function either<Options, Json>(choice: Choice<Options, Json>): Run<Options & ProjectOption, Json> {
  return (call, context) => {
    const { names, options } = call;
    if (options.project === undefined) {
      if (names.length > 0 || choice.isVolumeOptional) return withProjectHint(choice.ofVolume)(call, context);
      throw new Failure(exitCodes.usage, 'name either a volume, or a project with --project');
    }
    const extra = names[choice.maxNames];
    if (extra !== undefined)
      throw new Failure(exitCodes.usage, `unexpected argument ${quote(extra)}: --project needs no volume`);
    return choice.ofProject({ names: [options.project, ...names], options }, context);
  };
}

export function createForEither(
  ofVolume: Run,
): Run<YesOption & ProjectOption, JsonOf<typeof projectSnapshotJson>> {
  return either({ ofVolume, ofProject: snapshotProject, maxNames: 1 });
}

export function listForEither(
  ofVolume: Run,
): Run<ListOptions & WhyOption & ProjectOption, readonly JsonOf<typeof projectSnapshotRowJson>[]> {
  return either({ ofVolume, ofProject: listProjectSnapshots, maxNames: 0, isVolumeOptional: true });
}

export function removeForEither(ofVolume: Run): Run<ForceOption & ProjectOption, JsonOf<typeof removedJson>> {
  return either({ ofVolume, ofProject: removeProjectSnapshots, maxNames: Infinity });
}

/** As in the other commands, the name of a snapshot can also follow that of the project. */
export function rollBackEither(
  ofVolume: Run,
): Run<EitherRollbackOptions, JsonOf<typeof projectRollbackJson>> {
  const ofProject: Run<EitherRollbackOptions, JsonOf<typeof projectRollbackJson>> = (
    { names, options }: Call<EitherRollbackOptions>,
    context,
  ) => {
    if (options.at !== undefined && names.length > 1)
      throw new Failure(exitCodes.usage, `${quote(names[1] ?? '')} already names a snapshot: leave out --at`);
    return rollBackProject({ names: [...names, ...[options.at ?? []].flat()], options }, context);
  };
  const run = either({ ofVolume, ofProject, maxNames: 1 });
  return (call, context) => {
    if (call.options.keepData && call.options.project === undefined)
      throw new Failure(exitCodes.usage, 'a volume has nothing but data: --keep-data needs --project');
    if (call.options.dataOnly && call.options.project === undefined)
      throw new Failure(exitCodes.usage, 'a volume has nothing but data: --data-only needs --project');
    if (call.options.dataOnly && call.options.keepData)
      throw new Failure(exitCodes.usage, 'give either --keep-data or --data-only');
    return run(call, context);
  };
}
