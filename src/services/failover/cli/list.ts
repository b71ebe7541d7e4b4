/** The command `project ls`, with standbys. */
import type { Run } from '../../../cli/command.js';
import { type ListOptions, listOf } from '../../../cli/output/listing.js';
import { loadProjectList } from '../../projects/cli/front.js';
import { type StandbyItem, withStandbys } from './standbys.js';

export const listProjectsWithStandbys: Run<ListOptions> = async ({ options }, context) => {
  const { notesOnOtherHosts, projectHeads, projectItemOf, projectRow, readProjects } =
    await loadProjectList();
  const projects = (await readProjects(context)).map(projectItemOf);
  const items = withStandbys(projects, await context.admin.get('/v1/failovers'));
  const heads = [...projectHeads, 'HOST', 'STANDBY'];
  const rowOf = (item: StandbyItem) => [...projectRow(item), item.host, item.standby];
  const isListed = (name: string) => items.some((item) => item.name === name);
  return {
    ...listOf(
      { items: options.quiet ? items.filter(({ kind }) => kind === 'project') : items, heads, rowOf },
      options,
    ),
    notes: options.quiet ? [] : await notesOnOtherHosts(context, isListed),
  };
};
