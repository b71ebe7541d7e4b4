/** Where a host has the command `docker openebs`. The plugin puts it there (app/startup/command.ts). */

/**
 * Contains the command, `uninstall.sh`, and a directory with their files. Unlike the state directory, every
 * user can read it.
 */
export const COMMAND_DIRECTORY = '/var/lib/openebs-cli';
/** The program that docker runs. */
export const COMMAND_FILE = `${COMMAND_DIRECTORY}/docker-openebs`;
/** The link to it, in a directory where docker looks for the commands of all users. */
export const COMMAND_LINK = '/usr/local/lib/docker/cli-plugins/docker-openebs';
/** Removes the plugin and the command. */
export const UNINSTALL_SCRIPT = `${COMMAND_DIRECTORY}/uninstall.sh`;

/** What to do on a host where the plugin cannot create the link. */
export const LINK_BY_HAND = `run this as root, and as each other user of the command: mkdir -p ~/.docker/cli-plugins && ln -sf ${COMMAND_FILE} ~/.docker/cli-plugins/`;
