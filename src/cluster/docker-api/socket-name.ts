/** Each start of the command loads this file, so it imports nothing. */

/** Name of the socket for all hosts, in the directory of the plugin's sockets. */
export const CLUSTER_SOCKET = 'docker.sock';
