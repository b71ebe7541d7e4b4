/**
 * Reads the deployment of a Compose project. Compose itself says what the files mean: only it can compute
 * the hashes in its labels.
 */
import { execFile } from 'node:child_process';
import path from 'node:path';
import type { CommandContext } from '../../../cli/command.js';
import { type ComposeSource, shellVariablesOf } from '../../../docker/compose-source.js';
import { API_SOCKET_LOGINS } from '../../../docker/compose-names.js';
import { asList, asObject, asText, type JsonObject, parseJson } from '../../../lib/json.js';
import type { Deployment, Service } from '../model/deployment.js';
import type { OpenProject } from './open-project.js';

const COMPOSE_TIMEOUT_MS = 60_000;
const READ_TIMEOUT_MS = 120_000;

/** A project, and how to ask Compose about it. */
export interface ComposeProject {
  readonly name: string;
  readonly source: ComposeSource;
  /** Each is `NAME=VALUE`, and replaces that of the caller. */
  readonly variables?: readonly string[];
}

/** The host that has the files of a project. */
export type Home = Pick<OpenProject, 'home' | 'isHomeHere'>;

/**
 * Returns how to ask Compose about a project. Under sudo or cron, `~/data` and `${PWD}/data` would mean other
 * directories than in the user's `up`. The logins, the context and the plugins of Docker stay the caller's.
 */
export function toComposeProject(
  { view: { name, source } }: Pick<OpenProject, 'view'>,
  { dockerConfig }: Pick<CommandContext, 'dockerConfig'>,
): ComposeProject {
  const variables = [...shellVariablesOf(source), ['DOCKER_CONFIG', dockerConfig]];
  return { name, source, variables: variables.map((pair) => pair.join('=')) };
}

/**
 * Lets the plugin read the files of a project, and asks Compose for their meaning if they are on this host.
 * @param mounted the paths that its containers mount read-only
 * @param more paths that are read in any case
 */
export async function readDeployment(
  { home, isHomeHere }: Home,
  project: ComposeProject,
  mounted: readonly string[],
  more: readonly string[] = [],
): Promise<Deployment> {
  const { source } = project;
  const [read, model] = await Promise.all([
    home.post('/v1/projects/read-files', { project: project.name, source, mounted, more }, READ_TIMEOUT_MS),
    isHomeHere && source.files.length > 0 ? readModel(project) : asObject({}),
  ]);
  const volumes = Object.values(asObject(model['volumes'])).map((volume) => asText(asObject(volume)['name']));
  return { ...read, services: await servicesOf(project, model), volumes, images: [] };
}

/** Returns the project as Compose understands it, with the services of all profiles if these can be read. */
async function readModel(project: ComposeProject): Promise<JsonObject> {
  const { files, envFiles } = project.source;
  const paths = [...files.map((file) => `--file=${file}`), ...envFiles.map((file) => `--env-file=${file}`)];
  const command = [...paths, 'config', '--format=json'];
  const text =
    (await askCompose(project, ['--profile=*', ...command])) ?? (await askCompose(project, command));
  return asObject(parseJson(text ?? ''));
}

/** Returns null if Compose cannot compute their hashes. */
export async function servicesOf(project: ComposeProject, model: JsonObject): Promise<Service[] | null> {
  if (!('services' in model)) return null;
  // Compose 2 cannot read its own output for a provider. Dependencies are no part of a hash.
  const services = Object.entries(asObject(model['services']))
    .map(([name, service]): [string, JsonObject] => [name, { ...asObject(service), depends_on: undefined }])
    .filter(([, service]) => !('provider' in service));
  const input = JSON.stringify({ ...model, services: Object.fromEntries(services) });
  // With the files themselves, Compose 2 would leave the variables of `env_file` out of the hashes, unlike in
  // its labels.
  const text = await askCompose(project, ['--profile=*', '--file=-', 'config', '--hash=*'], input);
  if (text === null) return null;
  const hashes = new Map(text.split('\n').map((line) => [line.split(' ')[0], line.split(' ')[1]]));
  return services.map(([name, service]) => ({
    name,
    hash: hashes.get(name) ?? '',
    hasComparableHash: !isCompletedByCompose(service),
    image: asText(service['image']) || `${project.name}-${name}`,
    copiedPaths: copiedPathsOf(model, service),
    isDefault:
      !('profiles' in service) && (service['scale'] ?? asObject(service['deploy'])['replicas']) !== 0,
  }));
}

function copiedPathsOf(model: JsonObject, service: JsonObject): string[] {
  const directories = { secrets: '/run/secrets', configs: '/' };
  const declared = Object.entries(directories).flatMap(([kind, directory]) =>
    asList(service[kind])
      .map(asObject)
      .filter(({ source }) => !('file' in asObject(asObject(model[kind])[asText(source)])))
      .map(({ source, target }) => path.resolve(directory, asText(target ?? source))),
  );
  return service['use_api_socket'] === true ? [...declared, API_SOCKET_LOGINS] : declared;
}

/**
 * True if Compose changes the service before it computes the hash for the label, for example by the ID of
 * another container.
 */
function isCompletedByCompose(service: JsonObject): boolean {
  const modes = [service['network_mode'], service['ipc'], service['pid']].map(asText);
  return (
    modes.some((mode) => mode.startsWith('service:')) ||
    ['volumes_from', 'use_api_socket', 'models'].some((key) => key in service)
  );
}

/** Returns the output of Compose, or null if it is missing or fails. */
async function askCompose(
  project: ComposeProject,
  args: readonly string[],
  input = '',
): Promise<string | null> {
  return (await runCompose(project, args, input)).output;
}

function runCompose(
  project: ComposeProject,
  args: readonly string[],
  input: string,
): Promise<{ readonly output: string | null; readonly errors: string }> {
  const all = [
    ...(project.variables ?? []),
    'docker',
    'compose',
    `--project-name=${project.name}`,
    `--project-directory=${project.source.directory}`,
    ...args,
  ];
  return new Promise((resolve) => {
    const options = { timeout: COMPOSE_TIMEOUT_MS, maxBuffer: 64 * 2 ** 20 };
    const child = execFile('env', all, options, (failure, output, errors) => {
      resolve({ output: failure ? null : output, errors });
    });
    // The pipe breaks if docker is missing, which the callback reports too.
    child.stdin?.on('error', () => undefined).end(input);
  });
}
