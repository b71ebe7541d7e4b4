/** The commands that buttons of the dashboard run. */
import { type CommandContext, NotFound, type PageCommand } from '../../../cli/command.js';
import type { Query } from '../../../cli/dashboard/messages.js';
import { openProject } from './open-project.js';

export const pageCommands: Readonly<Record<string, PageCommand>> = {
  async protect(query, context) {
    const names = [await findProject(context, query)];
    const { protectProject } = await import('./protection.js');
    const choices = { pool: undefined, keep: [], convert: [], exclude: [], opt: [] };
    return protectProject({ names, options: { ...choices, yes: false, dryRun: false } }, context);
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

/** A command knows only the name, and prefers the project of this host. */
async function findProject(context: CommandContext, { host, project = '' }: Query): Promise<string> {
  const found = await openProject(context, project);
  if (found.host === host) return project;
  throw new NotFound(
    `host ${found.host} has a project ${project} too: use the dashboard on host ${host ?? ''}`,
  );
}
