/** `cluster leave --to HOST`: retires this host with one command. */
import { askToLeave, type LeaveOptions } from '../../../cli/cluster/membership.js';
import { type CommandContext, exitCodes, Failure, type Run } from '../../../cli/command.js';
import { type FoundNode, resolveNode } from '../../../cli/node-settings.js';
import { followMove } from '../../../cli/operations.js';
import { waitFor } from '../../../cli/wait.js';
import { few } from '../../../lib/text.js';
import { moveVolumesAway } from '../../moves/cli/drain.js';
import type { ProjectReport } from '../reports.js';
import { requestMove } from './move.js';

/** A host takes over the protection of a project within seconds after its containers have come. */
const ADOPTION_MS = 60_000;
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

/** Each move is complete by itself, so after a failure the command can be repeated. */
export function afterMovingAway(leave: Run): Run<RetiringOptions> {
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
    const own = await resolveNode(context, node);
    const other = await resolveNode(context, to);
    if (other.node.id === node) throw new Failure(exitCodes.usage, `${to} is this host: name another one`);

    const belongings = await findBelongings(context, node);
    const plan = describePlan(belongings, other.shown);
    for (const service of context.services)
      plan.push(...((await service.notesOnLeaving?.(context.admin, node)) ?? []));
    for (const { name } of belongings.projects) plan.push(...(await previewMove(context, name, other)));
    await askToLeave(context, call.options, plan);

    for (const { name } of belongings.projects) await moveAway(context, name, other);
    await awaitAdoptions(context);
    const { volumes } = await context.admin.get('/v1/volumes');
    if (volumes.some(({ status }) => status.node === node)) await moveVolumesAway(context, own, true);
    const agreed = { ...call, options: { ...call.options, yes: true } };
    return leave(agreed, context);
  };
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

/** Returns the notes on a move, and changes nothing. */
async function previewMove(context: CommandContext, project: string, to: FoundNode): Promise<string[]> {
  try {
    const { notes } = await requestMove(context, {
      project,
      node: to.node.id,
      force: false,
      isPreview: true,
    });
    return notes.map((note) => `project ${project}: ${note}`);
  } catch (reason) {
    if (!(reason instanceof Failure)) throw reason;
    throw new Failure(reason.exitCode, `${NOT_LEFT}: ${reason.message}`, { cause: reason });
  }
}

async function moveAway(context: CommandContext, project: string, to: FoundNode): Promise<void> {
  const { operation } = await requestMove(context, { project, node: to.node.id, force: false });
  context.printError(`moving ${project} to host ${to.shown}\n`);
  if (operation !== null) await followMove(context, operation);
  context.printError(`from now on, run Compose for ${project} on host ${to.shown}\n`);
}

/** A new host reads the protection from the records of this one, which the cluster forgets when it leaves. */
async function awaitAdoptions(context: CommandContext): Promise<void> {
  await waitFor(context, {
    timeoutMs: ADOPTION_MS,
    isUndone: true,
    poll: (pollMs) => context.admin.get('/v1/project-reports', {}, pollMs),
    missing({ host, projects }) {
      const given = projects.filter((one) => one.host === host && !one.hasContainers && one.isProtected);
      const waiting = projects.find(
        (one) =>
          one.host !== host &&
          !one.isProtected &&
          given.some((own) => own.name === one.name && (own.realHost === one.host || one.realHost === host)),
      );
      return waiting ? `waiting for host ${waiting.host} to protect project ${waiting.name}` : null;
    },
    reason: () => `${NOT_LEFT}. Start the project there, and run "docker openebs project protect"`,
  });
}
