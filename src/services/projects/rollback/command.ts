/** A rollback as users type it. */
export interface RollbackChoice {
  readonly project: string;
  readonly snapshot: string;
  /** Takes back only the containers, the images and the files. */
  readonly keepData?: boolean | undefined;
  /** Takes back only the volumes and the small directories. */
  readonly dataOnly?: boolean | undefined;
}

/** Returns the command for advice. Without its option, a repeated rollback would take the other half too. */
export function rollbackCommand({ project, snapshot, keepData, dataOnly }: RollbackChoice): string {
  const options = `${keepData ? ' --keep-data' : ''}${dataOnly ? ' --data-only' : ''}`;
  return `docker openebs snapshot rollback -p ${project} --at ${snapshot}${options}`;
}
