/** Parses Compose files for compose-files.ts, which runs this module in a worker process. */
import path from 'node:path';
import { parseDocument } from 'yaml';
import { pathsOf } from '../../docker/container-spec.js';
import type { ContainerSpec } from '../../docker/shapes.js';
import { asObject, asText, type JsonObject } from '../../lib/json.js';
import { splitPair } from '../../lib/text.js';

/** The containers that Compose will create after the first one. */
export interface Forecast {
  /** One for each service, with only the fields that decide a host. */
  readonly specs: readonly ContainerSpec[];
  /**
   * A service may need a directory of this host that is not in `specs`: a file cannot be read, or a path has
   * a variable.
   */
  readonly isUncertain: boolean;
}

interface Project {
  readonly name: string;
  /** The base directory of relative paths. */
  readonly directory: string;
}

/**
 * Merges the texts of a project's Compose files, and returns what its services will need. Later files
 * override earlier ones.
 */
export function forecastFromComposeFiles(project: Project, texts: readonly string[]): Forecast {
  const documents = texts.map((text) => parseDocument(text, { merge: true }));
  // Compose's own tags, `!reset` and `!override`, also cause a warning.
  if (documents.some(({ errors, warnings }) => errors.length + warnings.length > 0))
    return { specs: [], isUncertain: true };
  const file = asObject(documents.map((one) => withMaps(one.toJS())).reduce(merge, {}));
  const services = Object.entries(asObject(file['services'])).map(([name, service]) =>
    forecastOf({ ...project, file }, name, asObject(service)),
  );
  return {
    specs: services.flatMap(({ specs }) => specs),
    isUncertain: 'include' in file || services.some(({ isUncertain }) => isUncertain),
  };
}

const isMap = (value: unknown) => asObject(value) === value;
const listOf = (value: unknown): readonly unknown[] => (Array.isArray(value) ? value : []);

function merge(base: unknown, over: unknown): unknown {
  if (Array.isArray(base) && Array.isArray(over)) return [...listOf(base), ...listOf(over)];
  if (!isMap(base) || !isMap(over)) return over ?? base;
  const merged = Object.entries(asObject(over)).map(([key, one]) => [key, merge(asObject(base)[key], one)]);
  return { ...asObject(base), ...Object.fromEntries(merged) };
}

/**
 * Turns the lists of each service into maps, so that files merge as in Compose: labels by name, and volumes
 * by target.
 */
function withMaps(file: unknown): JsonObject {
  const asMap = (value: unknown, entryOf: (item: unknown) => readonly [string, unknown]) =>
    Array.isArray(value) ? Object.fromEntries(value.map(entryOf)) : value;
  const services = Object.entries(asObject(asObject(file)['services'])).map(([name, value]) => {
    const service = asObject(value);
    const labels = asMap(service['labels'], (item) => splitPair(asText(item)));
    const networks = asMap(service['networks'], (item) => [asText(item), {}]);
    return [name, { ...service, labels, networks, volumes: asMap(service['volumes'], targetAndSource) }];
  });
  return { ...asObject(file), services: Object.fromEntries(services) };
}

/** The source is empty for an anonymous volume and for tmpfs. */
function targetAndSource(volume: unknown): readonly [string, string] {
  if (typeof volume === 'string') {
    const [first = '', second] = volume.split(':');
    if (first.includes('$')) return [volume, first];
    return second === undefined ? [first, ''] : [second, first];
  }
  const { source, target, type } = asObject(volume);
  const isRelative = type === 'bind' && !/^[/~]/.test(asText(source));
  return [asText(target), `${isRelative ? './' : ''}${asText(source)}`];
}

interface ReadProject extends Project {
  readonly file: JsonObject;
}

/** The plugin knows neither the variables nor the home directory of the user who runs Compose. */
const isLiteral = (text: string) => !/^~|\$/.test(text);

/** Not `openebs.affinity`: it can name a container of the project that does not exist yet. */
const FORECAST_LABELS = ['openebs.node', 'openebs.constraint', 'openebs.strategy'];

function forecastOf(project: ReadProject, name: string, service: JsonObject): Forecast {
  const sources = sourcesOf(project, service);
  const networks = externalNetworksOf(project, service);
  const labels = Object.entries(asObject(service['labels']))
    .filter(([label]) => FORECAST_LABELS.includes(label))
    .map(([label, value]) => [label, String(value)] as const);
  const { devices: reserved } = asObject(asObject(asObject(service['deploy'])['resources'])['reservations']);
  const spec: ContainerSpec = {
    Labels: {
      ...Object.fromEntries(labels.filter(([, value]) => isLiteral(value))),
      'com.docker.compose.project': project.name,
      'com.docker.compose.service': name,
    },
    HostConfig: {
      Binds: sources.filter(isLiteral).map((source) => `${source}:/`),
      Devices: listOf(service['devices']).map((device) => ({
        PathOnHost: asText(asObject(device)['source'] ?? device).split(':')[0],
      })),
      DeviceRequests: 'gpus' in service ? [{}] : [...listOf(reserved)],
    },
    NetworkingConfig: { EndpointsConfig: Object.fromEntries(networks.map((network) => [network, {}])) },
  };
  const others = [
    service['network_mode'],
    service['pid'],
    service['ipc'],
    ...listOf(service['volumes_from']),
  ];
  const isUncertain =
    ![...sources, ...networks, ...labels.map(([, value]) => value)].every(isLiteral) ||
    'file' in asObject(service['extends']) ||
    others.some((other) => asText(other).startsWith('container:'));
  // Such a service may never run, so it must not cause an error.
  if ('profiles' in service) return { specs: [], isUncertain: isUncertain || pathsOf(spec).length > 0 };
  return { specs: [spec], isUncertain };
}

/** Returns what a service mounts: absolute paths, and volumes by their names in Docker. */
function sourcesOf({ directory, file, name: project }: ReadProject, service: JsonObject): string[] {
  const absolute = (source: string) => (isLiteral(source) ? path.resolve(directory, source) : source);
  const volumes = Object.values(asObject(service['volumes']))
    .map(asText)
    .filter((source) => source !== '')
    .map((source) => {
      if (/^[./]/.test(source) || !isLiteral(source)) return absolute(source);
      const volume = asObject(asObject(file['volumes'])[source]);
      return externalName(source, volume) ?? (asText(volume['name']) || `${project}_${source}`);
    });
  // Compose bind-mounts the configs and secrets that come from a file.
  const files = ['configs', 'secrets'].flatMap((kind) =>
    listOf(service[kind]).map((item) => {
      const key = asText(asObject(item)['source'] ?? item);
      return asText(asObject(asObject(file[kind])[key])['file']);
    }),
  );
  return [...volumes, ...files.filter((one) => one !== '').map(absolute)];
}

function externalNetworksOf({ file }: ReadProject, service: JsonObject): string[] {
  const keys = 'network_mode' in service ? [] : Object.keys(asObject(service['networks'] ?? { default: {} }));
  return keys.flatMap((key) => externalName(key, asObject(asObject(file['networks'])[key])) ?? []);
}

/** The name of an external volume or network. Returns null if Compose creates it itself. */
function externalName(key: string, { external = false, name }: JsonObject): string | null {
  return external === false ? null : asText(name ?? asObject(external)['name']) || key;
}
