/** What `project update` asks about the containers of a project, or of its copy. */
import type { Ctx } from '../../context.js';
import type { DockerClient } from '../../docker/client.js';
import { inspectMembers } from '../../docker/compose-objects.js';
import { PROJECT_LABEL } from '../../docker/container-labels.js';
import { serviceOf } from '../../docker/container-spec.js';
import { nameOf } from '../../docker/containers.js';
import { HASH_LABEL, imageOf } from '../../docker/saved-container.js';
import type { Container } from '../../docker/shapes.js';
import { checkStartup } from '../../docker/startup.js';
import { asList, asObject, asText } from '../../lib/json.js';
import { savedImageOf } from '../projects/front.js';

/** A container of a project. It has no secrets. */
export interface ServiceContainer {
  readonly service: string;
  readonly reference: string;
  readonly imageId: string;
  readonly hash: string;
  /** RFC 3339. */
  readonly createdAt: string;
  /** `ended`: without an error, as a migration does. */
  readonly state: 'running' | 'ended' | 'stopped';
}

export interface Versions {
  readonly containers: readonly ServiceContainer[];
  /** By reference: the ID that it means now; null if this host lacks the image. */
  readonly images: Readonly<Record<string, string | null>>;
  /** The services whose image has come from a registry, and not from a build of the project. */
  readonly pulled: readonly string[];
}

export async function readVersions(
  ctx: Ctx,
  engine: DockerClient,
  project: string,
  references: readonly string[],
): Promise<Versions> {
  const idOf = async (reference: string) =>
    [reference, (await engine.inspect(ctx, 'images', reference))?.Id ?? null] as const;
  const containers = (await inspectMembers(ctx, engine, project)).map((one): ServiceContainer => {
    const { ExitCode, Running } = one.State;
    return {
      service: serviceOf(one.Config),
      reference: imageOf(one).reference,
      imageId: one.Image,
      hash: one.Config.Labels?.[HASH_LABEL] ?? '',
      createdAt: one.Created,
      state: Running ? 'running' : ExitCode === 0 && hasStarted(one) ? 'ended' : 'stopped',
    };
  });
  const ifPulled = async ({ imageId, reference, service }: ServiceContainer) => {
    const image = await engine.inspect(ctx, 'images', imageId);
    // With the containerd image store, a build has a digest too, but Compose has labeled it.
    if (image === null || image.Config.Labels[PROJECT_LABEL] === project) return [];
    return savedImageOf(reference, image).digest === undefined ? [] : [service];
  };
  return {
    containers,
    images: Object.fromEntries(await Promise.all(references.map(idOf))),
    pulled: (await Promise.all(containers.map(ifPulled))).flat(),
  };
}

/**
 * - `job`: it must end without an error, however long it runs.
 * - `daemon`: it must keep running.
 * - `either`: it is new, so it may do both.
 * - `job or healthy`: it is new, and only a health check of its image could show that it is no job.
 */
export type Expectation = 'job' | 'daemon' | 'either' | 'job or healthy';

/** How a container has come up. */
export interface Outcome {
  readonly service: string;
  readonly container: string;
  /** `unchecked`: it runs, and has no health check. `waiting`: Compose has not started it. */
  readonly state: 'healthy' | 'unchecked' | 'ended' | 'starting' | 'waiting' | 'failed';
  /** Follows the name in a sentence. One that is starting has it after a restart. */
  readonly fault?: string | undefined;
  /** The last output of the health check of a failed one. */
  readonly checkOutput?: string | undefined;
}

/** Docker too counts a start as successful after this time. */
const RUN_MS = 10_000;

/** Does not wait. A service without a container is missing in the result. */
export async function readOutcomes(
  ctx: Ctx,
  engine: DockerClient,
  project: string,
  expected: Readonly<Record<string, Expectation>>,
): Promise<Outcome[]> {
  const members = (await inspectMembers(ctx, engine, project)).filter(({ Config }) =>
    Object.hasOwn(expected, serviceOf(Config)),
  );
  const hasRunLong = ({ State }: Container) => Math.abs(Date.now() - Date.parse(State.StartedAt)) >= RUN_MS;
  const { ended, failed, starting, unchecked } = await checkStartup(
    ctx,
    engine,
    members.map(nameOf),
    hasRunLong,
  );
  return members.map((member): Outcome => {
    const [service, container] = [serviceOf(member.Config), nameOf(member)];
    const outcome = (state: Outcome['state']) => ({ service, container, state });
    const failure = (fault: string) => ({ ...outcome('failed'), fault, checkOutput: checkOutputOf(member) });
    const fault = failed.find(({ name }) => name === container)?.fault;
    if (!hasStarted(member)) return outcome('waiting');
    if (fault !== undefined) return failure(fault);
    if (ended.includes(container))
      return expected[service] === 'daemon' ? failure('has exited') : outcome('ended');
    if (starting.includes(container) && member.RestartCount > 0)
      return { ...outcome('starting'), fault: 'keeps restarting' };
    if (starting.includes(container) || expected[service] === 'job') return outcome('starting');
    if (!unchecked.includes(container)) return outcome('healthy');
    return outcome(expected[service] === 'job or healthy' ? 'starting' : 'unchecked');
  });
}

/** The engine has the year 1 there until the first start. */
function hasStarted({ State }: Container): boolean {
  return !State.StartedAt.startsWith('0001');
}

function checkOutputOf({ State }: Container): string {
  return asText(asObject(asList(State.Health['Log']).at(-1))['Output']).trim();
}
