import { command, commandLineOf, type Remedy } from '../../../lib/remedy.js';

/** A rollback as users type it. */
export interface RollbackChoice {
  readonly project: string;
  readonly snapshot: string;
  /** Takes back only the containers, the images and the files. */
  readonly keepData?: boolean | undefined;
  /** Takes back only the volumes and the small directories. */
  readonly dataOnly?: boolean | undefined;
}

/** Without its option, a repeated rollback would take the other half too. */
export function rollbackRemedy({ project, snapshot, keepData, dataOnly }: RollbackChoice): Remedy {
  const options = [...(keepData ? ['--keep-data'] : []), ...(dataOnly ? ['--data-only'] : [])];
  return command`docker openebs snapshot rollback -p ${project} --at ${snapshot} ${options}`;
}

/** Returns the command for a message. */
export function rollbackCommand(choice: RollbackChoice): string {
  return commandLineOf(rollbackRemedy(choice));
}
