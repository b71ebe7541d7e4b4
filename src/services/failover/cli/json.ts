/** The JSON of `project failover`. */
import { boolean, maybe, messages, number, object, string } from '../../../cli/json/shape.js';

export const failoverJson = object({
  name: string,
  standby: string,
  ageSeconds: maybe(number),
  isOutdated: boolean,
  isStopped: boolean,
  problems: messages,
});
