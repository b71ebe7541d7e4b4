/**
 * What the old host knows about the move of a project. It is a file of that host, and not a checkpoint: it
 * contains secrets, and records that are restored from a state backup must not make the host forget that the
 * project may run elsewhere.
 */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { unhealthyContainers } from '../../../docker/lifecycle.js';
import type { ProjectDeps } from '../deps.js';
import type { PreflightFinding } from './findings.js';
import { type Definition, definitionShape } from '../model/definition.js';
import { checkHost, checkOwnHost } from './checks.js';
import { directoryCopyShape } from '../sending/own-directories.js';
import { Format } from '../../../lib/formats/format.js';

/** The name of the kind of operation. */
export const PROJECT_MOVE = 'project move';

/** The name of the kind that only moves the volumes of a project to the host on which it runs. */
export const PROJECT_GATHERING = 'volume gathering';

const planShape = z.object({
  /**
   * Each phase is saved before its first change.
   * - `copying`: the project runs here.
   * - `stopping`: its containers here may be stopped.
   * - `starting`: the new host may have containers too.
   * - `moved`: it runs there, and never starts here again.
   */
  phase: z.enum(['copying', 'stopping', 'starting', 'moved']),
  /** The new host. It is this one if only the volumes move. */
  node: z.string(),
  force: z.boolean(),
  definition: definitionShape,
  /** The names of the containers that already kept restarting here, or were unhealthy. */
  troubled: z.array(z.string()),
  notes: z.array(z.string()),
  mountedCopies: z.array(z.string()),
  composeCopies: z.array(z.string()),
  directoryCopies: z.array(directoryCopyShape).optional(),
  /** Where the check has found them. This host may forget the project before it has copied the last one. */
  realPaths: z.record(z.string(), z.string()).readonly(),
  newVolumes: z.array(z.string()),
  imageIds: z.record(z.string(), z.string()).readonly(),
});
/** The state of a move. */
export type Plan = z.infer<typeof planShape>;
export const planFormat = new Format('project move', planShape);

/**
 * Makes the plan for a project that has not stopped yet.
 * @throws `conflict` with all blockers
 */
export async function makePlan(
  ctx: Ctx,
  deps: ProjectDeps,
  definition: Definition,
  { node, force }: Pick<Plan, 'node' | 'force'>,
): Promise<Plan> {
  const preflight =
    node === deps.node ? checkOwnHost(ctx, deps, definition) : checkHost(ctx, deps, definition, node);
  const { findings, ...copies } = await preflight;
  const textsOf = (kind: PreflightFinding['kind']) =>
    findings.filter((one) => one.kind === kind).map(({ text }) => text);
  const losses = textsOf('loss');
  const refused = [...textsOf('blocker'), ...(force ? [] : losses)];
  if (refused.length > 0) {
    const host = deps.records.nodeName(node);
    const head = `cannot move project ${definition.project} to host ${host}:`;
    // The whole command, because `cluster leave --to` shows this too, and its --force gives up volumes.
    const forced = `docker openebs project move --force ${definition.project} ${host}`;
    const remedy = force || losses.length === 0 ? [] : [`To move it without what is not copied: ${forced}`];
    throw new AppError('conflict', [head, ...refused.map((text) => `- ${text}`), ...remedy]);
  }
  const troubled = await unhealthyContainers(ctx, deps.engine, definition.containers);
  const notes = [...losses, ...textsOf('note')];
  return { ...copies, phase: 'copying', node, force, definition, troubled, notes, imageIds: {} };
}

/** Returns a handler that puts `situation` before the message of an error. */
export function inSituation(situation: string): (cause: unknown) => never {
  return (cause) => {
    const { code, message } = AppError.from(cause);
    throw new AppError(code, `${situation}: ${message}`, { cause });
  };
}

/** Reads the plan of a project. Returns null if it has none. */
export function findPlan({ store }: ProjectDeps, project: string): Promise<Plan | null> {
  return store.findMove(project, planFormat);
}

/** Writes a plan to the disk, and returns it. */
export async function savePlan({ store }: ProjectDeps, plan: Plan): Promise<Plan> {
  await store.saveMove(plan.definition.project, planFormat, plan);
  return plan;
}
