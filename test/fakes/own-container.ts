/**
 * What the engine lists about a container of the plugin, and about one whose image only has the same labels.
 */

export function ownContainer(name: string, labels: Readonly<Record<string, string>> = {}) {
  const Mounts = [{ Type: 'bind', Source: `/var/lib/openebs/containers/${name}`, Destination: '/spec' }];
  return { Labels: { 'openebs.container': name, ...labels }, Mounts };
}

/** Its image also has `VOLUME /spec`. */
export function imitation(name: string, labels: Readonly<Record<string, string>> = {}) {
  const Mounts = [{ Type: 'volume', Source: '/var/lib/docker/volumes/4f/_data', Destination: '/spec' }];
  return { ...ownContainer(name, labels), Mounts };
}

/** The attributes of an event about a container of the plugin. */
export function ownAttributes(role: string) {
  const name = `openebs-${role}-v1`;
  return { name, 'openebs.container': name, 'openebs.role': role };
}
