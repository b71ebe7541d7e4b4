/** The Docker contexts for the plugin's sockets, as files in the folder of Docker's configuration. */
import { hash } from 'node:crypto';
import path from 'node:path';
import { asObject, asText, parseJson } from '../../lib/json.js';
import { CLUSTER_SOCKET } from './socket-name.js';

/** Where Docker keeps contexts, in the folder of its configuration. */
export const CONTEXTS = 'contexts/meta';
/**
 * Lists the folders of Docker's configuration whose contexts the plugin keeps up to date, one in each line.
 */
export const FOLLOWED_FOLDERS = '/var/lib/openebs/context-folders';

const CLUSTER = 'openebs';

/** A Docker context for one of the plugin's sockets. */
export interface DockerContext {
  readonly name: string;
  readonly socket: string;
  /** The user already has a context with this name for another engine. */
  readonly isForeign: boolean;
}

/** What to do so that the contexts match the hosts of the cluster. Files are relative to `CONTEXTS`. */
export interface ContextChanges {
  readonly contexts: readonly DockerContext[];
  readonly write: readonly { readonly name: string; readonly content: string }[];
  /** The files of hosts that have left the cluster. */
  readonly remove: readonly string[];
}

/**
 * Decides which contexts to write and which to remove, so that there is one for each host, and one for the
 * cluster.
 * @param existing the content of each context's file
 * @param sockets directory of the plugin's sockets
 */
export function planContexts(
  existing: readonly string[],
  sockets: string,
  hosts: readonly string[],
): ContextChanges {
  const socketOf = (host: string) => path.join(sockets, 'hosts', `${host}.sock`);
  const wanted = new Map(hosts.map((host) => [host, socketOf(host)]));
  // Set last, so that it wins over a host with the same name.
  wanted.set(CLUSTER, path.join(sockets, CLUSTER_SOCKET));
  const endpoints = new Map(existing.map(nameAndEndpoint));
  const contexts = [...wanted].map(([name, socket]) => ({
    name,
    socket,
    isForeign: endpoints.get(name)?.startsWith(`unix://${sockets}/`) === false,
  }));
  return {
    contexts,
    write: contexts
      .filter(({ name, socket, isForeign }) => !isForeign && endpoints.get(name) !== `unix://${socket}`)
      .map((context) => ({ name: fileOf(context.name), content: contentOf(context) })),
    remove: [...endpoints]
      // Keep the contexts that a user has created for the same sockets under other names.
      .filter(([name, endpoint]) => endpoint === `unix://${socketOf(name)}` && !wanted.has(name))
      .map(([name]) => fileOf(name)),
  };
}

/** True if the content of a file is a context in the format that the plugin knows. */
export function isKnownContext(content: string): boolean {
  return !nameAndEndpoint(content).includes('');
}

const fileOf = (name: string) => `${hash('sha256', name)}/meta.json`;

function nameAndEndpoint(content: string): readonly [string, string] {
  const { Name, Endpoints } = asObject(parseJson(content));
  return [asText(Name), asText(asObject(asObject(Endpoints)['docker'])['Host'])];
}

function contentOf({ name, socket }: DockerContext): string {
  const what = name === CLUSTER ? 'All hosts of the openebs cluster' : `Host ${name} of the openebs cluster`;
  return JSON.stringify({
    Name: name,
    Metadata: { Description: what },
    Endpoints: { docker: { Host: `unix://${socket}`, SkipTLSVerify: false } },
  });
}
