/**
 * What the labels of a container prove. The engine copies the labels of an image to each of its containers,
 * and nothing marks them there. So a label alone proves nothing: whoever has built the image may have set it.
 */
import { asObject, asText, type JsonObject } from '../lib/json.js';

/** The plugin's own containers have this label. It narrows lists; only `isOwnContainer` decides. */
export const ROLE_LABEL = 'openebs.role';

/**
 * Label with the name that the plugin gave the container. It stays the same if somebody renames the
 * container.
 */
export const NAME_LABEL = 'openebs.container';

/** End of the name of a container that is asleep, so that `docker ps -a` shows why it does not run. */
export const ASLEEP = '-asleep';

/** Where each of the plugin's containers sees its own directory of the host. */
export const SPEC_DIRECTORY = '/spec';

/**
 * Compose sets it on containers, and also on the images that it builds. Use `composeProjectOf` for a
 * container.
 */
export const PROJECT_LABEL = 'com.docker.compose.project';

/** Which replica of its service a container is, from 1. */
export const NUMBER_LABEL = 'com.docker.compose.container-number';

/** Entries such as `db:service_healthy:false`, with commas between them. Compose 1 does not set it. */
export const DEPENDS_ON_LABEL = 'com.docker.compose.depends_on';

/**
 * Begins the name of a single container that counts as a project. The name of a Compose project has no dot.
 */
export const SINGLE_CONTAINER = 'container.';

const COMPOSE_PREFIX = 'com.docker.compose.';

export const isComposeLabel = (label: string) => label.startsWith(COMPOSE_PREFIX);

/** The labels of a container or an image, as the engine lists or inspects it. */
export function labelsOf(object: unknown): JsonObject {
  const { Config, Labels } = asObject(object);
  return asObject(Labels ?? asObject(Config)['Labels']);
}

/**
 * True for a container of the plugin, even if somebody has renamed it: it mounts the directory of the host
 * that belongs to its name label. An image cannot ask for a bind mount.
 * @param container as the engine lists or inspects it
 */
export function isOwnContainer(container: unknown): boolean {
  const name = asText(labelsOf(container)[NAME_LABEL]);
  const { Mounts } = asObject(container);
  if (!name.startsWith('openebs-') || !Array.isArray(Mounts)) return false;
  return Mounts.map(asObject).some(
    ({ Type, Source, Destination }) =>
      Type === 'bind' && Destination === SPEC_DIRECTORY && asText(Source).endsWith(`/containers/${name}`),
  );
}

/**
 * Returns the role if the event is about one of the plugin's containers, and otherwise an empty string. An
 * event has no mounts, so this checks the container name, which an image cannot choose either. A renamed
 * container counts as a user's.
 */
export function roleInEvent(attributes: JsonObject): string {
  const name = asText(attributes[NAME_LABEL]);
  const isOwn =
    name.startsWith('openebs-') && [name, `${name}${ASLEEP}`].includes(asText(attributes['name']));
  return isOwn ? asText(attributes[ROLE_LABEL]) : '';
}

/** Returns the engine's inspection of the image, or null if the image is gone. */
export type InspectImage = (id: string) => Promise<unknown>;

/**
 * The Compose project of a container. Empty if it has none, or if all its labels of Compose come from its
 * image, as after `docker run` of an image that Compose has built.
 * @param container as the engine lists or inspects it
 */
export async function composeProjectOf(container: unknown, inspectImage: InspectImage): Promise<string> {
  return (await hasOwnComposeLabels(container, inspectImage))
    ? asText(labelsOf(container)[PROJECT_LABEL])
    : '';
}

/**
 * True if whoever created the container has set a label of Compose that the image does not have with this
 * value.
 */
export async function hasOwnComposeLabels(container: unknown, inspectImage: InspectImage): Promise<boolean> {
  const labels = labelsOf(container);
  const names = Object.keys(labels).filter(isComposeLabel);
  if (names.length === 0) return false;
  const { Image, ImageID } = asObject(container);
  const id = asText(ImageID ?? Image);
  // The usual case needs no request: Compose notes the ID of the image, and an image cannot contain its own
  // hash.
  if (asText(labels[`${COMPOSE_PREFIX}image`]) === id) return true;
  const image = await inspectImage(id);
  // Compose gives this label to each container, and to no image.
  if (image === null) return `${COMPOSE_PREFIX}config-hash` in labels;
  const inherited = labelsOf(image);
  return names.some((name) => labels[name] !== inherited[name]);
}

/**
 * True if a container has the label of a project, or if the name is that of the container as a project of its
 * own. The label may come from an image.
 */
export function belongsToProject(
  { name, project }: { readonly name: string; readonly project: string },
  wanted: string,
): boolean {
  return wanted === project || wanted === `${SINGLE_CONTAINER}${name}`;
}
