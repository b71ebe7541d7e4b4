/** The JSON that the commands about copies print. */
import { orPlan, removedJson } from '../../../cli/json/common.js';
import {
  boolean,
  enumOf,
  list,
  maybe,
  message,
  messages,
  named,
  number,
  object,
  string,
  strings,
} from '../../../cli/json/shape.js';
import type { NewCopy } from '../copies.js';
import type { CopyPort } from '../record.js';

const leftOut = list(object({ service: string, why: message }));

export const clonedProjectJson = orPlan(
  named<NewCopy & { readonly isRunning: boolean }>('copy', {
    name: string,
    original: string,
    source: message,
    createdAt: string,
    directory: string,
    volumes: strings,
    ports: list(object<CopyPort>({ service: string, target: number, published: number })),
    services: strings,
    leftOut,
    readOnly: strings,
    empty: strings,
    isRunning: boolean,
  }),
);

export const removedCopiesJson = orPlan(removedJson);

export const updatedProjectJson = object({
  project: string,
  result: enumOf('up to date', 'trial failed', 'trial passed', 'not tried', 'updated', 'update failed'),
  changes: list(object({ service: string, what: message })),
  notTried: leftOut,
  failures: messages,
  snapshot: maybe(string),
  copy: maybe(string),
});
