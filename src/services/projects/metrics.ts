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
    protected: '1 after `project protect`.',
    down: '1 if it is protected, and a container of it has failed, keeps restarting or is unhealthy.',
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
          protected: same.some(({ isProtected }) => isProtected),
          down: same.some(({ problems }) => problems.some(({ isOutage }) => isOutage)),
          gaps: same.flatMap(({ gaps }) => gaps).length,
          problems: same.flatMap(({ problems }) => problems.filter(({ level }) => level === 'wrong')).length,
        },
      ]),
    );
  },
};
