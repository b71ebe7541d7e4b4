/**
 * The longest time in which the plugin answers a request to init, join, leave or recover. `docker openebs`
 * waits longer, so that users see the plugin's reason and not a timeout of the command.
 */
export const CLUSTER_CHANGE_MS = 150_000;
