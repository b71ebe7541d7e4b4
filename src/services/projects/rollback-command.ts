/** A rollback as users type it. */
export interface RollbackChoice {
  readonly project: string;
  readonly snapshot: string;
  /** Takes back only the containers, the images and the files. */
  readonly keepData?: boolean | undefined;
}

/** Returns the command for advice. Without its `--keep-data`, a repeated rollback would take the data too. */
export function rollbackCommand({ project, snapshot, keepData }: RollbackChoice): string {
  return `docker openebs snapshot rollback -p ${project} --at ${snapshot}${keepData ? ' --keep-data' : ''}`;
}
