/** Begins the moves of projects, from any host. */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import { few } from '../../../lib/text.js';
import type { LinkRoutes, RequestRoute } from '../../../cluster/link/link.js';
import type { OperationKind } from '../../../operations/operation.js';
import type { Parent } from '../../../cluster/state/operation-record.js';
import { parseProjectName } from '../model/name.js';
import type { Deployment } from '../model/deployment.js';
import { hasMembers, observeContainers } from '../../../docker/compose-objects.js';
import { observeProject } from '../observation.js';
import type { BegunMove, ProjectMoveRequest, ProjectMoveRequests } from '../project-requests.js';
import { type ProjectLocks, projectOf } from '../project-locks.js';
import { packProject } from '../sending/packing.js';
import { requireSharedEngine } from '../../shared-engine.js';
import { serveReceiving } from '../sending/routes.js';
import {
  moveParameters,
  type ProjectMoveParameters,
  projectGatheringKind,
  projectMoveKind,
} from './move-kind.js';
import { findPlan, makePlan, type Plan, PROJECT_GATHERING, PROJECT_MOVE, savePlan } from './plan.js';
import type { ProjectDeps } from '../deps.js';
import { volumesNotOn } from './volume-moves.js';

const beginRoute: RequestRoute<ProjectMoveRequest, BegunMove> = {
  name: 'project-move',
  action: 'begin the move on',
  input: z.object({
    project: z.string(),
    node: z.string(),
    force: z.boolean(),
    isPreview: z.boolean().optional(),
  }),
  output: z.object({
    operation: z.string().nullable(),
    isThere: z.boolean().optional(),
    notes: z.array(z.string()),
  }),
};

export class ProjectMoves implements ProjectMoveRequests {
  /** The kinds of operations that the runner of this host needs. */
  readonly kinds: readonly OperationKind[];
  readonly #deps: ProjectDeps;
  readonly #locks: ProjectLocks;
  /** Of two equal requests, the second one must find the operation of the first. */
  readonly #beginnings = new KeyedMutex();

  constructor(deps: ProjectDeps, locks: ProjectLocks) {
    this.#deps = deps;
    this.#locks = locks;
    this.kinds = [projectMoveKind(deps), projectGatheringKind(deps)];
  }

  /** The parts with which this host reaches the engines of the others. */
  get deps(): ProjectDeps {
    return this.#deps;
  }

  /** Lets other hosts move the projects of this host, and send theirs. */
  serve(ctx: Ctx, link: LinkRoutes): void {
    link.serveRequest(ctx, beginRoute, (caller, { input }) => this.beginHere(caller, input));
    serveReceiving(ctx, link, this.#deps);
  }

  async begin(ctx: Ctx, request: ProjectMoveRequest): Promise<BegunMove> {
    const { project, node, force, isPreview } = request;
    const running = await this.#findRunning(ctx, { project: parseProjectName(project), node });
    if (running) return running;
    const source = await this.#findHost(ctx, project);
    if (source === this.#deps.node) return this.beginHere(ctx, request);
    return this.#deps.link.request(ctx, source, beginRoute, { project, node, force, isPreview });
  }

  async #findRunning(ctx: Ctx, { project, node }: ProjectMoveParameters): Promise<BegunMove | null> {
    const running = (await this.#deps.operations.running(ctx)).find(
      (one) => [PROJECT_MOVE, PROJECT_GATHERING].includes(one.kind) && projectOf(one) === project,
    );
    if (running === undefined) return null;
    const to = moveParameters.parse(running.parameters).node;
    if (to === node) return { operation: running.id, notes: [] };
    throw new AppError(
      'conflict',
      `project ${project} is moving to host ${this.#deps.records.nodeName(to)}: wait, or run "docker openebs operation cancel ${running.id}"`,
    );
  }

  /** Like Compose, prefers a project on this host to one with the same name elsewhere. */
  async #findHost(ctx: Ctx, project: string): Promise<string> {
    const { hosts, node: own, records } = this.#deps;
    if (await hasMembers(ctx, this.#deps.engine, project)) return own;
    const { nodes, failures } = await hosts.search(ctx, project);
    const [only, ...more] = nodes;
    if (only !== undefined && more.length === 0) return only;
    const names = few(nodes.map((node) => records.nodeName(node)));
    if (only !== undefined)
      throw new AppError(
        'conflict',
        `the hosts ${names} have a project ${project}: run the command on the one that you mean`,
      );
    const text = `no host has containers of a Compose project ${project}: check the name with "docker compose ls --all"`;
    throw new AppError('not_found', [text, ...failures].join('. Not asked: '));
  }

  /** Like `begin`, but it does not look for the project on other hosts. */
  beginHere(ctx: Ctx, request: ProjectMoveRequest, parent?: Parent): Promise<BegunMove> {
    const deps = this.#deps;
    const { project, node } = request;
    requireSharedEngine(deps);
    return this.#beginnings.run(project, ctx.signal, async () => {
      const running = await this.#findRunning(ctx, request);
      if (running) return running;
      return this.#locks.run(ctx, project, async () => {
        const unfinished = await this.#findUnfinished(ctx, request);
        if (!unfinished && (await this.#hasMoved(ctx, request)))
          return {
            operation: null,
            isThere: true,
            notes: [`project ${project} is on host ${deps.records.nodeName(node)} already`],
          };
        const plan = unfinished ?? (await this.#plan(ctx, request));
        const { notes } = plan;
        if (request.isPreview === true) return { operation: null, notes };
        if (plan !== unfinished) await savePlan(deps, plan);
        await failPoint('before project operation');
        const parameters = { project, node };
        const kind = node === deps.node ? projectGatheringKind(deps) : projectMoveKind(deps);
        const { id } = await deps.operations.begin(ctx, kind, {
          subject: project,
          volumes: [],
          node: deps.node,
          parameters,
          parent,
        });
        return { operation: id, notes };
      });
    });
  }

  /**
   * Returns the plan of a move that has stopped the project and lost its operation, for example by the
   * restore of a state backup.
   */
  async #findUnfinished(ctx: Ctx, { project, node }: ProjectMoveRequest): Promise<Plan | null> {
    const plan = await findPlan(this.#deps, project);
    if (plan === null || plan.phase === 'copying') return null;
    const { containers } = await observeContainers(ctx, this.#deps.engine, project);
    if (!containers.every(({ id }) => plan.definition.containers.some((one) => one.id === id))) return null;
    if (plan.node === node) return plan;
    const host = this.#deps.records.nodeName(plan.node);
    throw new AppError(
      'conflict',
      `the move of project ${project} to host ${host} is not finished: run "docker openebs project move ${project} ${host}" first`,
    );
  }

  /** True if this host is the wanted one, and has the containers of the project and its volumes. */
  async #hasMoved(ctx: Ctx, { project, node }: ProjectMoveRequest): Promise<boolean> {
    const deps = this.#deps;
    if (node !== deps.node) return false;
    return (await volumesNotOn(ctx, deps, await observeProject(ctx, deps, project), node)).length === 0;
  }

  async #readDeployment(ctx: Ctx, project: string): Promise<Deployment | null> {
    const { definitions } = this.#deps;
    const definition = await definitions.capture(ctx, project);
    return definition && (await definitions.withPresentFiles(ctx, definition)).deployment;
  }

  async #plan(ctx: Ctx, request: ProjectMoveRequest): Promise<Plan> {
    const deps = this.#deps;
    const { project, node } = request;
    if (!deps.records.isOfCluster(node))
      throw new AppError(
        'invalid_argument',
        `the cluster has no host ${node}: "docker openebs host ls" lists all`,
      );
    const onDisk = request.onDisk ?? (await this.#readDeployment(ctx, project));
    const definition = onDisk && (await packProject(ctx, deps, project, onDisk));
    if (definition === null || definition.containers.length === 0)
      throw new AppError(
        'not_found',
        `project ${project} no longer has containers on this host: repeat the command`,
      );
    return makePlan(ctx, deps, definition, request);
  }
}
