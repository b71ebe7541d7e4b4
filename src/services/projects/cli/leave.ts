/** `cluster leave --to HOST`: retires this host with one command. */
import { askToLeave, type LeaveOptions } from '../../../cli/cluster/membership.js';
import { type Call, type CommandContext, exitCodes, Failure, type Run } from '../../../cli/command.js';
import { resolveNode } from '../../../cli/node-settings.js';
import { waitFor } from '../../../cli/wait.js';
import { few } from '../../../lib/text.js';
import { moveVolumesAway } from '../../moves/cli/drain.js';
import type { ProjectReport } from '../reports.js';
import { moveProject } from './move.js';

/** A host takes over the protection of a project within seconds after its containers have come. */
const ADOPTION_MS = 60_000;

interface RetiringOptions extends LeaveOptions {
  readonly to: string | undefined;
}

/** What this host has. */
interface Belongings {
  /** Those with containers, and with an openebs volume or protection. */
  readonly projects: readonly ProjectReport[];
  /** The names of those without containers, which cannot move. */
  readonly projectsThatAreDown: readonly string[];
  /** The names of the other volumes that it stores. */
  readonly volumes: readonly string[];
  /** The names of its other projects, and of its single containers with openebs volumes. */
  readonly staying: readonly string[];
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
    const { node } = await context.admin.get('/v1/cluster');
    const own = await resolveNode(context, node);
    const other = await resolveNode(context, to);
    if (other.node.id === node) throw new Failure(exitCodes.usage, `${to} is this host: name another one`);

    const belongings = await findBelongings(context, node);
    await askToLeave(context, call.options, describePlan(belongings, other.shown));
    for (const project of belongings.projects) await moveAway(call, context, project, other.shown);
    const { volumes } = await context.admin.get('/v1/volumes');
    if (volumes.some(({ status }) => status.node === node)) {
      const { remark } = await moveVolumesAway(context, own, true);
      if (remark !== '') context.printError(`${remark}\n`);
    }
    const agreed = { ...call, options: { ...call.options, yes: true } };
    return leave(agreed, context);
  };
}

/** @throws Failure if a container that will not move has a volume mounted */
async function findBelongings({ admin }: CommandContext, node: string): Promise<Belongings> {
  const [reports, { applications }, { volumes }] = await Promise.all([
    admin.get('/v1/project-reports'),
    admin.get('/v1/applications'),
    admin.get('/v1/volumes'),
  ]);
  const here = reports.projects.filter(({ host }) => host === reports.host);
  const projects = here.filter(({ hasContainers }) => hasContainers);
  const runsAnywhere = (name: string) =>
    reports.projects.some((one) => one.name === name && one.hasContainers);
  const staying = applications.filter(
    (one) => one.node === node && !(one.kind === 'project' && projects.some(({ name }) => name === one.name)),
  );
  const attached = volumes.filter(({ status }) => status.attachedTo === node).map(({ name }) => name);
  const users = staying.filter((one) => one.volumes.some((name) => attached.includes(name)));
  if (users.length > 0)
    throw new Failure(
      exitCodes.failed,
      `this host has not left, because only Compose projects can move. Stop these containers, which use openebs volumes, and run them on another host: ${few(
        users.flatMap(({ containers }) => containers),
        50,
      )}`,
    );
  const carried = projects.flatMap((project) => project.volumes);
  return {
    projects,
    projectsThatAreDown: here.map(({ name }) => name).filter((name) => !runsAnywhere(name)),
    volumes: volumes
      .filter(({ name, status }) => status.node === node && !carried.includes(name))
      .map(({ name }) => name),
    staying: staying.map(({ name }) => name),
  };
}

function describePlan(
  { projects, projectsThatAreDown, staying, volumes }: Belongings,
  host: string,
): string[] {
  const line = (what: string, names: readonly string[], advice = '') =>
    names.length === 0 ? [] : [`${what}: ${few(names, 50)}${advice}`];
  return [
    ...line(
      `projects that move to host ${host}, with a short stop`,
      projects.map(({ name }) => name),
    ),
    ...line('volumes that move to the hosts that the scheduler chooses; their containers restart', volumes),
    ...line(
      'projects whose files, directories and protection stay on this host, because they have no containers',
      projectsThatAreDown,
      '. To move them too, first run "docker compose up -d"',
    ),
    ...line(
      'other projects and containers that stay on this host',
      staying,
      `. To move a project: docker openebs project move NAME ${host}`,
    ),
  ];
}

/** The new host reads the protection from the records of this one, which the cluster forgets at the end. */
async function moveAway(
  call: Call<RetiringOptions>,
  context: CommandContext,
  { name, snapshotSchedule }: ProjectReport,
  host: string,
): Promise<void> {
  const move = { ...call, names: [name, host], options: { force: false } };
  await moveProject(move, context).catch((reason: unknown) => {
    if (!(reason instanceof Failure)) throw reason;
    const next = `This host has not left. To move only this project: docker openebs project move ${name} ${host}`;
    throw new Failure(reason.exitCode, `${reason.message}\n${next}`, { cause: reason });
  });
  if (snapshotSchedule === undefined) return;
  await waitFor(context, {
    timeoutMs: ADOPTION_MS,
    poll: (pollMs) => context.admin.get('/v1/project-reports', {}, pollMs),
    missing: ({ projects }) =>
      projects.some((one) => one.name === name && one.host === host && one.snapshotSchedule !== undefined)
        ? null
        : `waiting for host ${host} to protect project ${name}`,
  });
}
