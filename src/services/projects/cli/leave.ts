/** `cluster leave --to HOST`: retires this host with one command. */
import { askToLeave, type LeaveOptions, previewLeaving } from '../../../cli/cluster/membership.js';
import {
  type CommandContext,
  exitCodes,
  Failure,
  type Run,
  printLines,
  printProgress,
} from '../../../cli/command.js';
import type { planJson } from '../../../cli/json/common.js';
import type { JsonOf } from '../../../cli/json/shape.js';
import { type FoundNode, resolveNode } from '../../../cli/node-settings.js';
import { followMove, explainInterrupt } from '../../../cli/operations.js';
import { few, splitLines } from '../../../lib/text.js';
import type { ProjectReport } from '../reports.js';
import { CHANGE_TIMEOUT_MS } from './snapshots.js';

const NOT_LEFT = 'this host has not left';

interface RetiringOptions extends LeaveOptions {
  readonly to: string | undefined;
}

/** What this host has. */
interface Belongings {
  /** Those with containers, and with an openebs volume or protection. */
  readonly projects: readonly ProjectReport[];
  /** The names of the other volumes that it stores. */
  readonly volumes: readonly string[];
  /** The names of what does not move, by what it is. */
  readonly staying: Readonly<Record<string, readonly string[]>>;
}

/**
 * The plugin empties the host (move/retirement.ts), also if this command is killed. A repetition follows
 * that.
 */
export function afterMovingAway(leave: Run): Run<RetiringOptions, JsonOf<typeof planJson>> {
  return async (call, context) => {
    const { force, to } = call.options;
    if (to === undefined) return leave(call, context);
    if (force)
      throw new Failure(
        exitCodes.usage,
        '--force gives up the volumes of this host, and --to moves them. To move a project without what cannot move, run "docker openebs project move --force" first',
      );
    const { formation, node } = await context.admin.get('/v1/cluster');
    // With the user's own etcd, the plugin refuses, and says what to do instead.
    if (formation === undefined) return leave(call, context);
    const other = await resolveNode(context, to);
    if (other.node.id === node) throw new Failure(exitCodes.usage, `${to} is this host: name another one`);

    if (call.options.dryRun)
      return previewLeaving(context, (await planRetirement(context, node, other)).plan);

    const running = await context.admin.get('/v1/retirement', { to: other.node.id });
    const id = running.id ?? (await askAndBegin(context, call.options, node, other));
    explainInterrupt(context, 'moves', id);
    printProgress(context, 'This host leaves only while the command runs: after an interruption, repeat it');
    const { remarks } = await followMove(context, id);
    printLines(context, remarks);
    const agreed = { ...call, options: { ...call.options, yes: true } };
    return leave(agreed, context);
  };
}

/** Returns the ID of the operation. */
async function askAndBegin(
  context: CommandContext,
  options: LeaveOptions,
  node: string,
  to: FoundNode,
): Promise<string> {
  const { plan, projects } = await planRetirement(context, node, to);
  await askToLeave(context, options, plan);
  return (await context.admin.post('/v1/retirement', { to: to.node.id, projects })).id;
}

/** Checks all projects before the first one moves. */
async function planRetirement(
  context: CommandContext,
  node: string,
  to: FoundNode,
): Promise<Record<'plan' | 'projects', string[]>> {
  const belongings = await findBelongings(context, node);
  const projects = namesOf(belongings.projects);
  const plan = describePlan(belongings, to.shown);
  for (const service of context.services)
    plan.push(...((await service.notesOnLeaving?.(context.admin, node)) ?? []));
  plan.push(...(await previewMoves(context, projects, to)));
  return { plan, projects };
}

/** @throws Failure if this host has a stray copy, or a container that uses a volume and cannot move */
async function findBelongings({ admin }: CommandContext, node: string): Promise<Belongings> {
  const [reports, { applications }, { volumes }, { hosts }, trash] = await Promise.all([
    admin.get('/v1/project-reports'),
    admin.get('/v1/applications'),
    admin.get('/v1/volumes'),
    admin.get('/v1/inventory'),
    admin.get('/v1/trash'),
  ]);
  const here = reports.projects.filter(({ host }) => host === reports.host);
  const projects = here.filter(({ hasContainers }) => hasContainers);
  const stray = projects.find(({ realHost }) => realHost !== undefined);
  if (stray)
    throw new Failure(
      exitCodes.failed,
      `${NOT_LEFT}, because it has a stray copy of project ${stray.name}. Remove that here: docker compose -p ${stray.name} down`,
    );
  const others = applications.filter(
    (one) => one.node === node && !(one.kind === 'project' && namesOf(projects).includes(one.name)),
  );
  const attached = namesOf(volumes.filter(({ status }) => status.attachedTo === node));
  const users = others
    .filter((one) => one.volumes.some((name) => attached.includes(name)))
    .flatMap(({ containers }) => containers);
  if (users.length > 0)
    throw new Failure(
      exitCodes.failed,
      `${NOT_LEFT}, because only Compose projects can move. Stop these containers, which use openebs volumes, and run them on another host: ${few(users, 50)}`,
    );
  const carried = projects.flatMap((project) => project.volumes);
  const down = here.filter(({ hasContainers, realHost }) => !hasContainers && realHost === undefined);
  return {
    projects,
    volumes: namesOf(volumes.filter(({ name, status }) => status.node === node && !carried.includes(name))),
    staying: {
      'the files and the protection of projects that are down (to move them, start them first)':
        namesOf(down),
      'other projects and containers': namesOf(others),
      "volumes of Docker's own driver": namesOf(hosts.find((one) => one.node === node)?.localVolumes ?? []),
      'volumes in the trash': namesOf(trash.volumes.filter((one) => one.node === node)),
    },
  };
}

function namesOf(named: readonly { readonly name: string }[]): string[] {
  return named.map(({ name }) => name);
}

function describePlan({ projects, staying, volumes }: Belongings, host: string): string[] {
  const line = (what: string, names: readonly string[]) =>
    names.length === 0 ? [] : [`${what}: ${few(names, 50)}`];
  return [
    ...line(`projects that move to host ${host}, with a short stop`, namesOf(projects)),
    ...line('volumes that move to the hosts that the scheduler chooses; their containers restart', volumes),
    ...Object.entries(staying).flatMap(([what, names]) => line(`NOT moved: ${what}`, names)),
  ];
}

/**
 * Returns the notes on the moves, and changes nothing.
 * @throws Failure with the reason of each project that cannot move
 */
async function previewMoves(
  context: CommandContext,
  projects: readonly string[],
  to: FoundNode,
): Promise<string[]> {
  const all: string[] = [];
  const failures: Failure[] = [];
  for (const project of projects)
    try {
      const request = { project, node: to.node.id, force: false, isPreview: true };
      const { notes } = await context.admin.post('/v1/projects/moves', request, CHANGE_TIMEOUT_MS);
      all.push(...notes.map((note) => `project ${project}: ${note}`));
    } catch (reason) {
      if (!(reason instanceof Failure)) throw reason;
      failures.push(reason);
    }
  const [first] = failures;
  if (first === undefined) return all;
  const reasons = [...new Set(failures.map(({ message }) => `${NOT_LEFT}: ${message}`))];
  throw new Failure(first.exitCode, reasons.flatMap(splitLines), { cause: first });
}
