/** The one type for all that `status`, the dashboard and notifications report. */
import type { Code, CommandCode } from './finding-codes.js';
import { type Advice, adviceOf, type AdvicePart } from './remedy.js';

/**
 * What a finding is about. From this, `status` tells which applications it affects, and what has caused it.
 */
export interface Scope {
  /**
   * Tells it from the other findings with its code, and stays the same while it lasts. The default is
   * `object`. Give one if an object can have several such findings, or if its name is not unique.
   */
  readonly key?: string;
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
  /**
   * For a note that ends by itself: what must happen before all is well, such as `the first backup of shop`.
   */
  readonly awaited?: string;
}

/**
 * A problem or a note, with its remedies. Its identity is `code` and `key`, and for a local one also the host
 * that has found it. The texts are for people: nothing compares, hashes or searches them.
 */
export interface Finding extends Scope, Advice {
  readonly code: Code;
  readonly key: string;
  /** `wrong` means that something does not work, or is at risk. A `note` only informs. */
  readonly level: 'wrong' | 'note';
  /** What the finding is about, for example `etcd`, `host b` or `volume db`. */
  readonly object: string;
  /** The problem and its cause. */
  readonly what: string;
  /** The consequence, and what the plugin does about it. May be empty. */
  readonly meanwhile: string;
}

/** Only a code that is listed with a command can have remedies, so a test follows each of them. */
type Todo<Given extends Code> = [Given] extends [CommandCode] ? AdvicePart : string;

/** Returns a finding about something that does not work, or is at risk. */
export function wrong<Given extends Code>(
  code: Given,
  object: string,
  what: string,
  todo: Todo<Given>,
  meanwhile = '',
): Finding {
  return { code, key: object, level: 'wrong', object, what, meanwhile, ...adviceOf(todo) };
}

/** Returns a finding that only informs. */
export function note<Given extends Code>(
  code: Given,
  object: string,
  what: string,
  todo?: Todo<Given>,
): Finding {
  return { code, key: object, level: 'note', object, what, meanwhile: '', ...adviceOf(todo ?? '') };
}

/** Returns the finding with what it is about. */
export function about(scope: Scope, finding: Finding): Finding {
  return { ...finding, ...scope };
}

/** The command that shows the log of the plugin, if the engine logs to the journal. */
export const LOG_COMMAND = 'journalctl -u docker | grep plugin=';
