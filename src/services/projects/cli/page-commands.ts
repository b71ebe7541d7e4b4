/** The commands that buttons of the dashboard run. */
import { type CommandContext, NotFound, type PageCommand, type RemedyKind } from '../../../cli/command.js';
import type { Query } from '../../../cli/dashboard/messages.js';
import { openProject } from './open-project.js';

export const pageCommands: Readonly<Record<string, PageCommand>> = {
  async protect(query, context) {
    const names = [await findProject(context, query)];
    const { protectProject } = await import('./protection.js');
    const options = {
      pool: undefined,
      keep: [],
      convert: [],
      exclude: [],
      opt: [],
      yes: false,
      dryRun: false,
    };
    const findObjections = async () =>
      (await protectProject({ names, options: { ...options, dryRun: true } }, context)).notes ?? [];
    // Only as the answer to an objection, because no button may end the backups of a project.
    const declinesBackups = query['backup'] === 'none' && (await findObjections()).length > 0;
    return protectProject(
      { names, options: { ...options, opt: declinesBackups ? ['backup=none'] : [] } },
      context,
    );
  },
  async rollback(query, context) {
    const names = [await findProject(context, query), query['at'] ?? ''];
    const { rollBackProject } = await import('./rollback.js');
    const keepData = query['keepData'] === 'true';
    return rollBackProject(
      { names, options: { yes: false, dryRun: false, keepData, dataOnly: false } },
      context,
    );
  },
};

/** For a command that finds the project of a problem on any host. */
export const requireProjectHost: NonNullable<RemedyKind['requireHost']> = (
  context,
  { application = '' },
  host,
) => findProject(context, { host, project: application });

export const remedyKinds: readonly RemedyKind[] = [
  { label: 'Protect', command: 'openebs project protect', plan: null, requireHost: requireProjectHost },
  {
    label: 'Roll back',
    command: 'openebs snapshot rollback -p',
    options: ['--at', '--keep-data', '--data-only'],
    plan: null,
    requireHost: requireProjectHost,
  },
  {
    label: 'Restore files',
    command: 'openebs project repair',
    plan: null,
    requireHost: requireProjectHost,
  },
  {
    label: 'Keep it as it is',
    command: 'openebs snapshot create -p',
    plan: 'This takes a snapshot of the project as it is now.',
    requireHost: requireProjectHost,
  },
];

/** A command knows only the name, and prefers the project of this host. */
async function findProject(context: CommandContext, { host, project = '' }: Query): Promise<string> {
  const found = await openProject(context, project);
  if (found.host === host) return project;
  throw new NotFound(
    `host ${found.host} has a project ${project} too: use the dashboard on host ${host ?? ''}`,
  );
}
