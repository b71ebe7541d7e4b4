/** The JSON of the commands that move volumes. */
import { hostSettingsJson } from '../../../cli/json/cluster.js';
import { operationJson } from '../../../cli/json/common.js';
import { byOption, partial } from '../../../cli/json/shape.js';

/** It is empty if the volume is there already. */
export const moveJson = partial(operationJson);

export const drainJson = byOption('move', operationJson, hostSettingsJson);
