/** The JSON that commands of several groups print. */
import type { OperationMessage } from '../../admin/messages.js';
import type { Finding } from '../../lib/finding.js';
import type { Remedy } from '../../lib/remedy.js';
import {
  boolean,
  byOption,
  enumOf,
  list,
  maybe,
  message,
  messages,
  named,
  number,
  object,
  type Shape,
  string,
  strings,
} from './shape.js';

export const onlyNameJson = object({ name: string });

/** The result of a command `rm`. */
export const removedJson = object({ removed: strings });

/** What a command would do. */
export const planJson = named('plan', { plan: messages });

/** For a command that prints `planJson` with `--dry-run`. */
export function orPlan<Result>(result: Shape<Result>) {
  return byOption('dryRun', planJson, result);
}

export const operationJson = named<OperationMessage>('operation', {
  id: string,
  kind: string,
  subject: string,
  node: string,
  host: string,
  parent: maybe(string),
  state: enumOf('running', 'succeeded', 'failed', 'canceled'),
  step: message,
  ending: maybe(string),
  progress: maybe(
    object<NonNullable<OperationMessage['progress']>>({
      doneBytes: number,
      totalBytes: number,
      activity: maybe(message),
    }),
  ),
  error: message,
  remarks: messages,
  createdAt: string,
  endedAt: maybe(string),
});

const remedyJson = named<Remedy>('remedy', { command: strings, blanks: maybe(strings), host: maybe(string) });

export const findingJson = named<Finding>('finding', {
  code: string,
  key: string,
  level: enumOf('wrong', 'note'),
  object: message,
  what: message,
  meanwhile: message,
  todo: message,
  remedies: list(remedyJson),
  host: maybe(string),
  volumes: maybe(strings),
  pool: maybe(string),
  application: maybe(string),
  isOutage: maybe(boolean),
  isHostFailure: maybe(boolean),
  causedBy: maybe(strings),
  isLocal: maybe(boolean),
  awaited: maybe(message),
});
