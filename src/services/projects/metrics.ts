import type { MetricGroup } from '../../registrator/metric-group.js';
import type { ProjectReports } from './reports.js';

/** What the metrics read of the running service. */
export interface WithReports {
  readonly reports: ProjectReports;
}

export const projectMetrics: MetricGroup<WithReports> = {
  prefix: 'openebs_project_',
  label: 'project',
  metrics: {
    gaps: 'Places whose data was promised protection, and has none. Each host reports the projects of all hosts.',
    problems:
      'Other problems, such as a failed backup of its directories. `docker openebs status` names them.',
  },
  read({ reports }) {
    // Several hosts can have a project with the same name.
    const byName = Map.groupBy(reports.all(), ({ name }) => name);
    return Object.fromEntries(
      Array.from(byName, ([name, same]) => [
        name,
        {
          gaps: same.flatMap(({ gaps }) => gaps).length,
          problems: same.flatMap(({ problems }) => problems).length,
        },
      ]),
    );
  },
};
