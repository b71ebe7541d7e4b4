/**
 * Clients of the cluster's API can name an object together with its host, as in `web@node-2`. An engine does
 * not know such names.
 */
import { asObject, type JsonObject } from '../../lib/json.js';

/** The fields of `HostConfig` that name other objects, in a text or in a list of texts. */
const REFERENCES = ['Binds', 'VolumesFrom', 'Links', 'IpcMode', 'NetworkMode', 'PidMode'];

/** Removes the host from all names of containers, volumes and networks in a request to create a container. */
export function withoutHosts(spec: JsonObject): JsonObject {
  const copy = structuredClone(spec);
  const hostConfig = asObject(copy['HostConfig']);
  for (const field of REFERENCES) replaceField(hostConfig, field, withoutHost);
  const mounts: unknown[] = Array.isArray(hostConfig['Mounts']) ? hostConfig['Mounts'] : [];
  for (const mount of mounts) replaceField(asObject(mount), 'Source', withoutHost);
  replaceField(asObject(copy['NetworkingConfig']), 'EndpointsConfig', withoutHostsInKeys);
  return copy;
}

/** Does nothing if the object lacks the field. */
function replaceField(object: JsonObject, field: string, replace: (value: unknown) => unknown): void {
  if (field in object) Object.assign(object, { [field]: replace(object[field]) });
}

/**
 * Turns `db@node-2:/data` into `db:/data`, and `container:web@node-2` into `container:web`. Paths stay as
 * they are.
 */
function withoutHost(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(withoutHost);
  return typeof value === 'string' ? value.replace(/^((?:container:)?[^:@/]+)@[^:]+/, '$1') : value;
}

function withoutHostsInKeys(value: unknown): unknown {
  return Object.fromEntries(
    Object.entries(asObject(value)).map(([name, entry]) => [withoutHost(name), entry]),
  );
}
