/** The messages of the engine's event stream. Unknown types and actions stay as they are. */
import { asObject, asText, parseJson } from '../lib/json.js';

export interface DockerEvent {
  /** `container`, `image`, `volume`, ...: any type that the engine sends. */
  readonly type: string;
  /** E.g. `start`, `exec_create: ls -l`, `health_status: healthy`. */
  readonly action: string;
  /** ID of the object; for volumes, the name; empty for `prune`. */
  readonly actorId: string;
  readonly attributes: Readonly<Record<string, string>>;
  /** local or swarm. */
  readonly scope: string;
  /** Nanoseconds since 1970 in decimal: a number cannot hold all digits. */
  readonly timeNano: string;
}

/** Parses one line of the event stream. Returns null if it is not JSON, or has no action or no time. */
export function parseDockerEvent(line: string): DockerEvent | null {
  const message = asObject(parseJson(line));
  const action = asText(message['Action']);
  // Reads the number from the text, because JSON.parse would round it. Finds only the field of the message
  // itself: attribute values are strings, so no digit follows a colon there, and quotes inside them are
  // escaped.
  const timeNano = /"timeNano"\s*:\s*([1-9]\d{0,18})\b/.exec(line)?.[1];
  if (action === '' || timeNano === undefined) return null;
  const actor = asObject(message['Actor']);
  const attributes = Object.entries(asObject(actor['Attributes']));
  return {
    type: asText(message['Type']),
    action,
    actorId: asText(actor['ID']),
    // fromEntries, not assignment: a label may be called __proto__.
    attributes: Object.fromEntries(
      attributes.map(([name, value]) => [name, typeof value === 'string' ? value : JSON.stringify(value)]),
    ),
    scope: asText(message['scope']) || 'local',
    timeNano,
  };
}

/**
 * Returns a text that is equal for two deliveries of one event. After a reconnect, the engine repeats some
 * events.
 */
export function eventIdentity(event: DockerEvent): string {
  return `${event.type}\n${event.action}\n${event.actorId}\n${event.timeNano}`;
}

/** The action without the part after a colon: `exec_create` for `exec_create: ls`. */
export function actionName({ action }: Pick<DockerEvent, 'action'>): string {
  return action.replace(/:.*$/s, '');
}

/**
 * Frequent actions that change nothing about a container: a health probe causes three exec events, monitors
 * poll `docker top`, a terminal window causes resize, and `docker run` or `compose up` in the foreground
 * causes attach and detach. The journal skips them, and the registrator does not inspect a container after
 * them.
 */
export const routineActions = [
  'exec_create',
  'exec_start',
  'exec_die',
  'exec_detach',
  'top',
  'resize',
  'attach',
  'detach',
];

/**
 * Why events may be missing.
 * connected: the first connection (a late subscriber gets this at once). reconnected: the connection was
 * lost. stalled: this process read too late. overflow: a line was too long.
 * renewed: a silent connection was replaced; most likely nothing is missing.
 */
export type DropoutReason = 'connected' | 'reconnected' | 'stalled' | 'overflow' | 'renewed';

/** A period in which events may have been missed. */
export interface Dropout {
  readonly reason: DropoutReason;
  readonly detail: string;
  /** Start of the period in which events may be missing, in nanoseconds since 1970. */
  readonly sinceNano: string;
  readonly untilNano: string;
  /** How many events are missing, if known. */
  readonly count?: number;
}

/** What a listener of the event stream receives. */
export type StreamItem =
  | { readonly kind: 'event'; readonly event: DockerEvent }
  | { readonly kind: 'dropout'; readonly dropout: Dropout };

/** Called for each item in order. Must return quickly, because the stream waits for it. */
export type EventListener = (item: StreamItem) => void;
