/** Options and types of values that several groups of commands use. */
import { namesOfHosts } from '../../lib/host-names.js';
import { flag, type Option, optional, withDefault } from '../command-line/declaration.js';
import { duration, oneOf, text } from '../command-line/values.js';

/** The name of an existing volume. */
export const volumeName = text('NAME', async (admin) => {
  const { volumes } = await admin.get('/v1/volumes');
  return volumes.map(({ name }) => name);
});

/** The name or ID of a node. */
export const nodeName = text('NODE', async (admin) => {
  const { nodes } = await admin.get('/v1/nodes');
  return nodes.map(({ id }) => id).map(namesOfHosts(nodes));
});

/** Explains `nodeName` in the help. */
export const ABOUT_NODE = 'NODE is a name from "node ls", or a node ID.';

/** The number of voting etcd members. */
export const voterCount = oneOf([1, 3, 5]);

/** The option `--pretty` of the commands `inspect`. */
export const pretty = flag('Print the information in a human friendly format instead of JSON');

/** The option `--confirm` of commands that ask for the cluster ID. */
export const confirm = optional(
  text('CLUSTER'),
  'Confirm with the cluster ID, so that the command does not ask for it (for scripts)',
);

/** Declares the option `--timeout`, in milliseconds, with a default such as `2m`. */
export function timeout(byDefault: string): Option<number> {
  return withDefault(duration, 'Maximum time to wait for the result', byDefault);
}
