/**
 * The operation of `cluster leave --to`: it empties this host, with a child for each project, for the other
 * volumes, and for each later service that keeps something here. The leave itself cannot be a step:
 * afterwards the host could not record the result.
 *
 * INVARIANTS
 * - Only the projects to which the user has agreed move, one after the other, and none by force.
 * - Each child is complete by itself. So nothing is undone, and after a failure the command can be repeated.
 */
import { z } from 'zod';
import { changeNodeSettings } from '../../../cluster/requests/nodes.js';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { Slots } from '../../../lib/slots.js';
import { few, splitLines, withoutRepeats } from '../../../lib/text.js';
import { describeStall } from '../../../operations/children.js';
import type { OperationKind, RunningOperation } from '../../../operations/operation.js';
import { storingNode } from '../../../volumes/records/volume.js';
import type { Drains } from '../../moves/front.js';
import type { ProjectDeps } from '../deps.js';
import type { BeginChild } from '../extension.js';
import { parseProjectName } from '../model/name.js';
import type { ProjectReport } from '../reports.js';
import type { ProjectMoves } from './project-moves.js';

export const retirementShape = z.strictObject({
  /** The ID of the host that gets the projects. */
  to: z.string(),
  projects: z.array(z.string()),
});
type Parameters = z.infer<typeof retirementShape>;
type Running = RunningOperation<Parameters>;

/** A host takes over the protection of a project within seconds after its containers have come. */
const ADOPTION_MS = 60_000;
/** Outlasts a reboot of the new host. Days later, nobody expects that a project stops. */
const RETRY_MS = 5 * 60_000;

export class Retirement {
  readonly kind: OperationKind<Parameters> = {
    name: 'retirement',
    parameters: retirementShape,
    steps: [
      {
        name: 'moving the projects',
        retry: { forMs: RETRY_MS },
        run: (ctx, operation) => this.#moveProjects(ctx, operation),
      },
      {
        name: 'handing over their protection',
        retry: {
          forMs: ADOPTION_MS,
          describeGivingUp: ({ message }) =>
            `${message}: start the project there, and run "docker openebs project protect"`,
        },
        run: () => this.#requireAdoptions(),
      },
      { name: 'moving the other data', run: (ctx, operation) => this.#moveData(ctx, operation) },
    ],
  };
  readonly #deps: ProjectDeps;
  readonly #moves: ProjectMoves;
  readonly #drains: Drains;
  /** Of two requests, the second one must find the operation of the first. */
  readonly #beginnings = new Slots(1);

  constructor(deps: ProjectDeps, moves: ProjectMoves, drains: Drains) {
    this.#deps = deps;
    this.#moves = moves;
    this.#drains = drains;
  }

  /**
   * Returns the ID of the retirement of this host, if one runs.
   * @throws `conflict` if it moves the projects to another host than `to`
   */
  async findRunning(ctx: Ctx, to: string): Promise<string | null> {
    const { node, operations, records } = this.#deps;
    const running = (await operations.runningOf(ctx, this.kind)).find((one) => one.node === node);
    if (running === undefined) return null;
    if (running.parameters.to === to) return running.id;
    throw new AppError(
      'conflict',
      `the projects of this host are moving to host ${records.nodeName(running.parameters.to)}: wait, or run "docker openebs operation cancel ${running.id}"`,
    );
  }

  /** Returns the ID of the new operation, or of the one that runs already. */
  begin(ctx: Ctx, parameters: Parameters): Promise<string> {
    const { node, operations, records } = this.#deps;
    for (const project of parameters.projects) parseProjectName(project);
    return this.#beginnings.run(ctx.signal, async () => {
      const running = await this.findRunning(ctx, parameters.to);
      if (running !== null) return running;
      const request = { subject: records.nodeName(node), volumes: [], node, parameters };
      return (await operations.begin(ctx, this.kind, request)).id;
    });
  }

  async #moveProjects(ctx: Ctx, operation: Running): Promise<void> {
    const { projects, to } = operation.parameters;
    const moved: string[] = [];
    for (const project of projects) {
      await this.#runChild(ctx, operation, `project ${project}`, async (caller, parent) => {
        const begun = await this.#moves.beginHere(caller, { project, node: to, force: false }, parent);
        return begun.operation;
      });
      moved.push(project);
      await operation.remark(
        ctx,
        `from now on, run Compose for ${few(moved, 50)} on host ${this.#deps.records.nodeName(to)}`,
      );
    }
  }

  /**
   * A new host reads the protection from the records of this one, which the cluster forgets when it leaves.
   */
  #requireAdoptions(): Promise<void> {
    const host = this.#deps.records.nodeName(this.#deps.node);
    const projects = this.#deps.reports.all();
    const given = projects.filter((one) => one.host === host && !one.hasContainers && one.isProtected);
    const isSuccessor = (other: ProjectReport) =>
      given.some(
        (own) => own.name === other.name && (own.realHost === other.host || other.realHost === host),
      );
    const waiting = projects.find((one) => one.host !== host && !one.isProtected && isSuccessor(one));
    if (waiting === undefined) return Promise.resolve();
    return Promise.reject(
      new AppError('unavailable', `host ${waiting.host} does not protect project ${waiting.name} yet`),
    );
  }

  async #moveData(ctx: Ctx, operation: Running): Promise<void> {
    const { node, ownState, records } = this.#deps;
    await this.#runChild(ctx, operation, 'the volumes', async (caller, parent) => {
      if (!records.volumes().some((volume) => storingNode(volume) === node)) return null;
      await changeNodeSettings(caller, ownState, node, { drained: true });
      return (await this.#drains.begin(caller, { node, restart: true, parent })).id;
    });
    for (const { retirement } of this.#deps.reports.extensions)
      if (retirement) await this.#runChild(ctx, operation, retirement.name, retirement.begin);
  }

  /** `begin` can also return an operation that a user has begun. That is awaited too, but never canceled. */
  async #runChild(ctx: Ctx, operation: Running, name: string, begin: BeginChild): Promise<void> {
    const child = await operation.children.begin(ctx, name, async (parent) => {
      const id = await begin(ctx, parent);
      return id === null ? null : this.#deps.operations.get(ctx, id);
    });
    if (child === null) return;
    const { error, remarks, state } = await operation.awaitOther(ctx, child.id, (now) => {
      const { doneBytes = 0, totalBytes = 0, activity = now.step || 'starting' } = now.progress ?? {};
      operation.reportProgress(doneBytes, totalBytes, describeStall(now) ?? `moving ${name}: ${activity}`);
    });
    if (state === 'succeeded') return;
    // The remarks say where the data and the containers are now.
    const reasons = withoutRepeats([error || `the move of ${name} was canceled`, ...remarks]);
    throw new AppError('conflict', reasons.flatMap(splitLines));
  }
}
