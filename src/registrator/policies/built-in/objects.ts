/**
 * All objects of all kinds, by host, for other programs. The engine never returns the values of Swarm's
 * secrets.
 */
import { z } from 'zod';
import { ownVolumesOf } from '../../../docker/containers.js';
import { type ObjectKind, objectKinds } from '../../../docker/objects.js';
import type { PolicyDefinition, Subject } from '../policy.js';
import { keys } from '../../../cluster/state/keys.js';

const config = z.strictObject({});

/** Leaves out environment variables and labels, because they may contain secrets. */
function entryOf(subject: Subject): Record<string, unknown> {
  const { kind, id, name, node } = subject;
  const key = `${keys.objects}${node.id}/${kind}/${encodeURIComponent(id)}`;
  return { [key]: { kind, id, name, ...detailsOf(subject) } };
}

const mounts = z.array(z.object({ Name: z.string().optional(), Driver: z.string().optional() })).catch([]);

/** The container's volumes of this plugin. */
function volumesOf(inspect: Subject['inspect']): { readonly volumes?: readonly string[] } {
  const volumes = ownVolumesOf(mounts.parse(inspect['Mounts']));
  return volumes.length === 0 ? {} : { volumes };
}

function detailsOf({ kind, container, inspect }: Subject): Record<string, unknown> {
  if (container) {
    const { image, running, paused, health, networks } = container;
    return { image, running, paused, health, networks, ...volumesOf(inspect) };
  }
  return Object.fromEntries((fields[kind] ?? []).map(([name, field]) => [name, inspect[field]]));
}

/** By kind: each field's name in etcd, and its name in the engine's inspection. */
const fields: Readonly<Partial<Record<ObjectKind, readonly (readonly [string, string])[]>>> = {
  image: [['tags', 'RepoTags']],
  volume: [['driver', 'Driver']],
  network: [
    ['driver', 'Driver'],
    ['scope', 'Scope'],
  ],
  plugin: [['enabled', 'Enabled']],
  daemon: [['version', 'ServerVersion']],
};

export const objects: PolicyDefinition<z.infer<typeof config>> = {
  name: 'objects',
  config,
  functions: Object.fromEntries(objectKinds.map((kind) => [kind, entryOf])),
};
