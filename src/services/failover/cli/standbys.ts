/** Shows for each project its standby, or why it has none. */
import type { ProjectItem } from '../../projects/cli/front.js';
import type { FailoversMessage } from '../admin-routes.js';
import { standbyOf } from '../standby-text.js';
import type { FailoverView } from '../view.js';

export interface StandbyItem extends ProjectItem, Pick<FailoverView, 'host' | 'kind'> {
  readonly standby: string;
}

const NOT_ASKED = 'none: needs the label openebs.failover=true';
/** Empty cells for the numbers that only the project's host knows. */
const NO_FIGURES = { containers: '', snapshots: '', newest: '' };

/**
 * Adds the host and the standby to each project of this host, and adds the single containers and the projects
 * of other hosts.
 */
export function withStandbys(
  projects: readonly ProjectItem[],
  { failovers, host }: FailoversMessage,
): StandbyItem[] {
  const viewOf = ({ name }: ProjectItem) =>
    failovers.find((one) => one.kind === 'project' && one.host === host && one.name === name);
  const shown = new Set(projects.map(viewOf));
  return [
    ...projects.map((project): StandbyItem => {
      const view = viewOf(project);
      if (view) return itemOf(project, view);
      // After a failover, this host has only its snapshots.
      const isElsewhere = project.containers === '0' && failovers.some(({ name }) => name === project.name);
      return { ...project, kind: 'project', host, standby: isElsewhere ? '-' : NOT_ASKED };
    }),
    ...failovers
      .filter((view) => !shown.has(view))
      .map((view) => {
        const name = view.kind === 'project' ? view.name : `${view.name} (container)`;
        return itemOf({ name, ...NO_FIGURES }, view);
      }),
  ];
}

function itemOf(project: ProjectItem, view: FailoverView): StandbyItem {
  const standby = [standbyOf(view), ...view.problems.slice(1)].join('; ');
  return { ...project, kind: view.kind, host: view.host, standby };
}
