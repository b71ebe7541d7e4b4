/** The JSON of the commands for the replicated pool. */
import { findingJson, orPlan } from '../../../cli/json/common.js';
import {
  boolean,
  byOption,
  list,
  maybe,
  message,
  messages,
  named,
  number,
  object,
  partial,
  string,
} from '../../../cli/json/shape.js';
import type { PoolView } from '../health.js';

/** It has only its name if it is another kind of pool, or if its record is gone. */
export const replicatedPoolJson = partial(
  named<PoolView>('replicated pool', {
    name: string,
    members: list(object({ node: maybe(string), host: string, isServing: boolean, mayStop: boolean })),
    copies: maybe(number),
    bytesToCopy: number,
    survivesOneMore: boolean,
    sizeBytes: number,
    usedShare: number,
    findings: list(findingJson),
  }),
);

export const changedPoolJson = orPlan(replicatedPoolJson);

const repairPlan = object({ actions: messages, warning: maybe(message), blocker: maybe(message) });

export const repairJson = byOption('dryRun', repairPlan, replicatedPoolJson);
