/**
 * What a finding is about. From this, `status` tells which applications it affects, and what has caused it.
 */
export interface Scope {
  /** The name of the host that it is about. */
  readonly host?: string;
  readonly volumes?: readonly string[];
  /** The shared pool whose volumes it affects. */
  readonly pool?: string;
  /** The name of a Compose project, or of a container. */
  readonly application?: string;
  /** The applications of its volumes, or of its host, do not work. Otherwise they are only at risk. */
  readonly isOutage?: boolean;
  /** `host` has failed as a whole, which explains other findings. */
  readonly isHostFailure?: boolean;
  /** The names of the hosts whose failure would explain it. */
  readonly causedBy?: readonly string[];
  /** No other host can find it. */
  readonly isLocal?: boolean;
}

/** A problem or a note, with its remedy. */
export interface Finding extends Scope {
  /** `wrong` means that something does not work, or is at risk. A `note` only informs. */
  readonly level: 'wrong' | 'note';
  /** What the finding is about, for example `etcd`, `host b` or `volume db`. */
  readonly object: string;
  /** The problem and its cause. */
  readonly what: string;
  /** The consequence, and what the plugin does about it. May be empty. */
  readonly meanwhile: string;
  /** What the user should do. May be empty for a note. */
  readonly todo: string;
}

/** Returns a finding about something that does not work, or is at risk. */
export function wrong(object: string, what: string, todo: string, meanwhile = ''): Finding {
  return { level: 'wrong', object, what, meanwhile, todo };
}

/** Returns the finding with what it is about. */
export function about(scope: Scope, finding: Finding): Finding {
  return { ...finding, ...scope };
}

/** Returns a finding that only informs. */
export function note(object: string, what: string, todo = ''): Finding {
  return { level: 'note', object, what, meanwhile: '', todo };
}

/** The command that shows the log of the plugin, if the engine logs to the journal. */
export const LOG_COMMAND = 'journalctl -u docker | grep plugin=';
