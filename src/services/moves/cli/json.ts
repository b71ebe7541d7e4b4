/** The JSON of the commands that move volumes. */
import { hostSettingsJson } from '../../../cli/json/cluster.js';
import { operationJson, orPlan } from '../../../cli/json/common.js';
import { byOption, partial } from '../../../cli/json/shape.js';

/** It is empty if the volume is there already. */
export const moveJson = orPlan(partial(operationJson));

export const drainJson = orPlan(byOption('move', operationJson, hostSettingsJson));
