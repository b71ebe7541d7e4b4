/** The command `project ls`, with standbys. */
import type { QuietOption, Run } from '../../../cli/command.js';
import { table } from '../../../cli/output/table.js';
import {
  listProjects,
  notesOnOtherHosts,
  projectHeads,
  projectRow,
  readProjects,
} from '../../projects/cli/snapshots.js';
import { withStandbys } from './standbys.js';

export const listProjectsWithStandbys: Run<QuietOption> = async (call, context) => {
  if (call.names.length > 0 || call.options.quiet) return listProjects(call, context);
  const projects = await readProjects(context);
  const standbys = await context.admin.get('/v1/failovers');
  const text = table([...projectHeads, 'HOST', 'STANDBY'], withStandbys(projects.map(projectRow), standbys));
  return {
    document: { projects, failovers: standbys.failovers },
    items: projects,
    text,
    notes: await notesOnOtherHosts(context),
  };
};
