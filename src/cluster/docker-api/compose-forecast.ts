/**
 * Finds what decides the host of a project, for compose-files.ts, which runs this module in a worker process.
 */
import path from 'node:path';
import { pathsOf } from '../../docker/container-spec.js';
import type { ContainerSpec } from '../../docker/shapes.js';
import { asObject, asText, type JsonObject, asList } from '../../lib/json.js';
import { entriesOf, isAmbiguousMount, mergeComposeFiles, parseMount } from '../../docker/compose-model.js';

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
  const { model: file, isExact } = mergeComposeFiles(texts);
  if (!isExact) return { specs: [], isUncertain: true };
  const services = entriesOf(file, 'services').map(([name, service]) =>
    forecastOf({ ...project, file }, name, service),
  );
  return {
    specs: services.flatMap(({ specs }) => specs),
    isUncertain: 'include' in file || services.some(({ isUncertain }) => isUncertain),
  };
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
    .filter(([label, value]) => FORECAST_LABELS.includes(label) && value !== null)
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
      Devices: asList(service['devices']).map((device) => ({
        PathOnHost: asText(asObject(device)['source'] ?? device).split(':')[0],
      })),
      DeviceRequests: 'gpus' in service ? [{}] : [...asList(reserved)],
    },
    NetworkingConfig: { EndpointsConfig: Object.fromEntries(networks.map((network) => [network, {}])) },
  };
  const others = [
    service['network_mode'],
    service['pid'],
    service['ipc'],
    ...asList(service['volumes_from']),
  ];
  const isUncertain =
    ![...sources, ...networks, ...labels.map(([, value]) => value)].every(isLiteral) ||
    asList(service['volumes']).some(isAmbiguousMount) ||
    'file' in asObject(service['extends']) ||
    others.some((other) => asText(other).startsWith('container:'));
  // Such a service may never run, so it must not cause an error.
  if ('profiles' in service) return { specs: [], isUncertain: isUncertain || pathsOf(spec).length > 0 };
  return { specs: [spec], isUncertain };
}

/** Returns what a service mounts: absolute paths, and volumes by their names in Docker. */
function sourcesOf({ directory, file, name: project }: ReadProject, service: JsonObject): string[] {
  const absolute = (source: string) => (isLiteral(source) ? path.resolve(directory, source) : source);
  const volumes = asList(service['volumes'])
    .map((written) => parseMount(written))
    .filter(({ source }) => source !== '')
    .map(({ isPath, source }) => {
      if (isPath || !isLiteral(source)) return absolute(source);
      const volume = asObject(asObject(file['volumes'])[source]);
      return externalName(source, volume) ?? (asText(volume['name']) || `${project}_${source}`);
    });
  // Compose bind-mounts the configs and secrets that come from a file.
  const files = ['configs', 'secrets'].flatMap((kind) =>
    asList(service[kind]).map((item) => {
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
