/** Options and types of values that several groups of commands use. */
import { namesOfHosts } from '../../lib/host-names.js';
import type { PlanOptions } from '../consent.js';
import type { ListOptions } from '../output/listing.js';
import {
  flag,
  type Option,
  optional,
  type OptionsFor,
  repeated,
  withDefault,
} from '../command-line/declaration.js';
import { duration, oneOf, text } from '../command-line/values.js';

/** The name of an existing volume. */
export const volumeName = text('NAME', async (admin) => {
  const { volumes } = await admin.get('/v1/volumes');
  return volumes.map(({ name }) => name);
});

/** The name or ID of a host. */
export const hostName = text('HOST', async (admin) => {
  const { nodes } = await admin.get('/v1/nodes');
  return nodes.map(({ id }) => id).map(namesOfHosts(nodes));
});

/** The value of `--at`: see point-in-time.ts. */
export const point = text('POINT');

/** Explains `point` in the help. */
export const ABOUT_POINT =
  'POINT is a name or ID from the list, or a time: 2026-12-24, "2026-12-24 18:30", or an age such as 3h or 7d.\n' +
  'A time means the newest one up to then.';

/** The options of each command `ls`. */
export function listOptions(ids: string): OptionsFor<ListOptions> {
  return {
    filter: repeated(text('COLUMN=VALUE'), 'Only display the rows that match', 'f'),
    quiet: flag(`Only display ${ids}`, 'q'),
  };
}

/** The options of each command that stops or replaces something. */
export const planOptions: OptionsFor<PlanOptions> = {
  dryRun: flag('Only show the plan'),
  yes: flag('Do not ask', 'y'),
};

/** The option `--force` of a command `rm` that has nothing else to force. */
export const ignoreMissing = flag('Do not fail if it does not exist', 'f');

/** The number of voting etcd members. */
export const voterCount = oneOf([1, 3, 5]);

/** The option `--pretty` of the commands `inspect`. */
export const pretty = flag('Print the information in a human friendly format instead of JSON');

/** The option `--confirm` of commands that ask for the cluster ID. */
export const confirm = optional(
  text('CLUSTER'),
  'Do not ask if this is the ID of the cluster, and otherwise fail',
);

/** Declares the option `--timeout`, in milliseconds, with a default such as `2m`. */
export function timeout(byDefault: string): Option<number> {
  return withDefault(duration, 'Maximum time to wait for the result', byDefault);
}

export const trustedNetwork = flag(
  'Allow public addresses: only your hosts can read and write their network',
);
