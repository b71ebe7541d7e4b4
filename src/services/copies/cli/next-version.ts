/** Finds out what `docker compose up` would change in a project. */
import { stat } from 'node:fs/promises';
import { type CommandContext, exitCodes, Failure, printLines, printProgress } from '../../../cli/command.js';
import { asObject, asText, type JsonObject, mapTexts, parseJson } from '../../../lib/json.js';
import { splitLines, splitPair } from '../../../lib/text.js';
import { type ComposeProject, servicesOf } from '../../projects/cli/front.js';
import type { Service } from '../../projects/front.js';
import type { Present } from '../update-hazards.js';
import type { Pull } from '../pulls.js';
import type { Expectation, ServiceContainer, Versions } from '../update-checks.js';
import type { RunOptions } from '../../../cli/programs.js';
import { compose, indented } from './docker.js';

export interface Change {
  readonly service: string;
  /** Such as `nginx:1.27 -> nginx:1.28`. */
  readonly what: string;
}

/** The files of a project as they are now. It contains secrets. */
export interface NextVersion extends Versions {
  /** As ../compose/next-version.ts takes it. */
  readonly model: JsonObject;
  /** Those that `up` starts, and those with a profile that run. */
  readonly services: readonly Service[];
}

export const SLOW_MS = 120_000;

/** @throws Failure if Compose cannot read the files */
export async function readNextVersion(
  context: CommandContext,
  project: ComposeProject,
  options: RunOptions,
): Promise<NextVersion> {
  const { containers } = await readVersions(context, project, []);
  const running = containers.filter(({ state }) => state === 'running').map(({ service }) => service);
  const model = await readModel(project, running, options);
  const services = await servicesOf(project, model);
  if (services === null)
    throw new Failure(
      exitCodes.failed,
      `Compose cannot compare the files of project ${project.name} with its containers: upgrade Compose`,
    );
  const wanted = services.filter(({ isDefault, name }) => isDefault || 'profiles' in serviceIn(model, name));
  const plain = asObject(mapTexts(model, (text) => text.replaceAll('$$', () => '$')));
  return {
    ...(await readVersions(context, project, wanted)),
    model: {
      ...plain,
      ...(await withContents(project, plain, options)),
      services: Object.fromEntries(wanted.map(({ name }) => [name, serviceIn(plain, name)])),
    },
    services: wanted,
  };
}

export function readVersions(
  { admin }: CommandContext,
  { name }: ComposeProject,
  services: readonly Service[],
): Promise<Versions> {
  return admin.post(
    '/v1/updates/versions',
    { project: name, references: services.map(({ image }) => image) },
    SLOW_MS,
  );
}

function serviceIn(model: JsonObject, name: string): JsonObject {
  return asObject(asObject(model['services'])[name]);
}

/** Adds the services with a profile that run, and what these depend on. */
async function readModel(
  project: ComposeProject,
  running: readonly string[],
  options: RunOptions,
): Promise<JsonObject> {
  const read = async (before: readonly string[], after: readonly string[]) => {
    const { isOk, lastLines, output } = await compose(project, [...before, 'config', ...after], options);
    if (isOk) return output;
    throw new Failure(exitCodes.failed, [
      `Compose cannot read the files of project ${project.name}:`,
      ...indented(lastLines),
    ]);
  };
  const model = asObject(parseJson(await read([], ['--format=json'])));
  const names = Object.keys(asObject(model['services']));
  if (running.every((name) => names.includes(name))) return model;
  const all = splitLines(await read(['--profile=*'], ['--services']));
  const wanted = new Set([...names, ...running.filter((name) => all.includes(name))]);
  return asObject(parseJson(await read([], ['--format=json', '--', ...wanted])));
}

/** Gives each secret and config that comes from a variable its `content`. */
async function withContents(
  project: ComposeProject,
  model: JsonObject,
  options: RunOptions,
): Promise<JsonObject> {
  const kinds = ['secrets', 'configs'];
  const entriesOf = (kind: string) =>
    Object.entries(asObject(model[kind])).map(([name, one]) => [name, asObject(one)] as const);
  if (!kinds.flatMap(entriesOf).some(([, one]) => 'environment' in one)) return {};
  const { output } = await compose(project, ['config', '--environment'], options);
  const variables = Object.fromEntries(splitLines(output).map(splitPair));
  const filled = (one: JsonObject) => ({ content: variables[asText(one['environment'])], ...one });
  return Object.fromEntries(
    kinds.map((kind) => [
      kind,
      Object.fromEntries(entriesOf(kind).map(([name, one]) => [name, filled(one)])),
    ]),
  );
}

/** @throws Failure */
export async function pullAndBuild(
  context: CommandContext,
  project: ComposeProject,
  next: NextVersion,
  options: RunOptions,
): Promise<void> {
  const { services } = next;
  const names = services.map(({ name }) => name);
  const built = names.filter((name) => isBuilt(next, name));
  const steps = [
    { verb: 'pull', doing: 'pulling', names: names.filter((name) => !built.includes(name)) },
    { verb: 'build', doing: 'building', names: built },
  ];
  // Another service may run an image that is built here, and that no registry has.
  const builtImages = services.filter(({ name }) => built.includes(name)).map(({ image }) => image);
  const isBuiltByOther = (name: string) =>
    !built.includes(name) && services.some((one) => one.name === name && builtImages.includes(one.image));
  for (const step of steps) {
    const wanted = step.names.filter((name) => !isBuiltByOther(name));
    if (wanted.length === 0) continue;
    printProgress(context, `${step.doing} the images of ${wanted.join(', ')}`);
    const { isOk, lastLines } = await compose(project, [step.verb, '--', ...wanted], options);
    if (!isOk)
      throw new Failure(exitCodes.failed, [
        `"docker compose ${step.verb}" has failed, so project ${project.name} is unchanged. --no-pull uses the images of this host`,
        ...indented(lastLines),
      ]);
  }
}

/** Many projects publish an image, and also say how to build it. Whoever has pulled it stays with that. */
function isBuilt({ model, pulled }: NextVersion, name: string): boolean {
  const service = serviceIn(model, name);
  if (!('build' in service)) return false;
  return !('image' in service) || service['pull_policy'] === 'build' || !pulled.includes(name);
}

/** Describes what `pullAndBuild` is about to do. */
export function pullOf(project: string, { images, model, services }: NextVersion, noPull: boolean): Pull {
  if (noPull) return { project, images: {}, fetched: [] };
  const isFetched = ({ name }: Service) =>
    ['', 'always', 'build'].includes(asText(serviceIn(model, name)['pull_policy']));
  return { project, images, fetched: services.filter(isFetched).map(({ image }) => image) };
}

/** Ends the pull of an update that was not made, and names each image that an `up` would still bring in. */
export async function takeBackPull(
  context: CommandContext,
  id: string,
  pull: Pull,
  references: readonly string[],
): Promise<void> {
  const { admin } = context;
  try {
    await admin.post('/v1/updates/end-pull', { id, pull }, SLOW_MS);
    const { containers, images } = await admin.post(
      '/v1/updates/versions',
      { project: pull.project, references },
      SLOW_MS,
    );
    const ahead = containers.filter(({ imageId, reference }) => (images[reference] ?? imageId) !== imageId);
    for (const reference of new Set(ahead.map((one) => one.reference)))
      printLines(context, [
        `${reference} names another image than ${pull.project} has, and "docker compose up" would start that`,
      ]);
  } catch (reason) {
    if (!(reason instanceof Failure)) throw reason;
    printLines(context, [`"docker compose up" may now start the new images: ${reason.message}`]);
  }
}

export async function findChanges(
  { source }: ComposeProject,
  { containers: existing, images, services }: NextVersion,
  { removed }: Present,
): Promise<Change[]> {
  const containers = [...existing, ...removed];
  const files = [...source.files, ...source.envFiles, `${source.directory}/.env`];
  const times = await Promise.all(
    files.map((file) =>
      stat(file).then(
        ({ mtimeMs }) => mtimeMs,
        () => 0,
      ),
    ),
  );
  const changeOf = ({ hash, hasComparableHash, image }: Service, container: ServiceContainer) => {
    if (container.reference !== image) return `${container.reference} -> ${image}`;
    if (container.imageId !== images[image]) return `a newer ${image}`;
    if (hasComparableHash) return container.hash === hash ? [] : 'other settings';
    return Math.max(...times) > Date.parse(container.createdAt) ? 'its files were edited' : [];
  };
  return services.flatMap((service) => {
    const own = containers.filter((one) => one.service === service.name);
    const [what] = own.length === 0 ? ['a new service'] : own.flatMap((one) => changeOf(service, one));
    return what === undefined ? [] : { service: service.name, what };
  });
}

/** Only its present container and its dependants show whether a service is meant to end. */
export function expectationsOf({ containers, model, services }: NextVersion): Record<string, Expectation> {
  const isAwaited = (name: string) =>
    services.some(
      (other) =>
        asObject(asObject(serviceIn(model, other.name)['depends_on'])[name])['condition'] ===
        'service_completed_successfully',
    );
  const expectationOf = (name: string): Expectation => {
    const state = containers.find(({ service }) => service === name)?.state;
    const mayEnd = !['always', 'unless-stopped'].includes(asText(serviceIn(model, name)['restart']));
    if (isAwaited(name) || (state === 'ended' && mayEnd && hasRunning)) return 'job';
    if (state === 'running') return 'daemon';
    const hasPorts = ['ports', 'expose'].some((key) => key in serviceIn(model, name));
    return mayEnd && !hasPorts && (hasRunning || state === undefined) ? 'job or healthy' : 'either';
  };
  // After `compose stop`, each daemon has ended too.
  const hasRunning = containers.some(({ state }) => state === 'running');
  return Object.fromEntries(services.map(({ name }) => [name, expectationOf(name)]));
}
