/**
 * Turns the engine's errors into codes. The engine sends only a status and a sentence, and one status has
 * many meanings. No other file knows these sentences, except container-state.ts and
 * start-errors.ts for the start of a container.
 */

const TEXTS = {
  /** The engine was upgraded or downgraded since the last query of its versions. */
  wrong_version: /client version \S+ is too (old|new)/,
  /** If the Swarm has no leader, the status is the same but the text is different. */
  no_manager: /not (a swarm manager|part of a swarm)/i,
  no_container: /no such container/i,
  /** There is nothing to read. */
  no_log: /no such container|marked for removal|does not support reading/i,
  /** Excludes errors about `ps`, which may be missing on the host. */
  no_processes: /container (?:\S+ )?is not running|no such process|(?:task|process) \S+:? not found/i,
  removal_in_progress: /in progress/,
  /** Such an error can quote the options of a network share. */
  volume_mount: /failed to mount local volume|error while mounting volume/,
  path_missing: /does not exist/,
  /** An archive has a hard link to a file that does not exist. Newer engines blame the archive's target. */
  link_target_missing: /: link .*: no such file or directory|Could not find the file \/ in container/,
  plugin_enabled: /already enabled/,
  /** After a failed start of a plugin, the engine needs some seconds to clean up. */
  plugin_busy: /already (in use|exists)/,
  plugin_stuck: /already in use/,
} as const;

export function engineReports(error: unknown, code: keyof typeof TEXTS): boolean {
  return TEXTS[code].test(String(error));
}

/** Whether the error is about this path. The engine has no field for that. */
export function namesPath(error: unknown, path: string): boolean {
  return String(error).includes(path);
}

/** Returns the source of a bind mount if the error says that it does not exist. */
export function missingSourceOf(error: unknown): string | undefined {
  return /bind source path does not exist: (.*\S)/.exec(String(error))?.[1];
}

/** Returns what the driver has answered to a list of the volumes, from the warnings of the engine. */
export function driverWarningOf(warnings: readonly string[]): string | null {
  const warning = warnings.find((one) => one.includes('openebs'));
  return warning?.replace(/^list \S+: (VolumeDriver\.List: )?/, '') ?? null;
}
