import type { MetricGroup } from '../../registrator/metric-group.js';
import type { Projects } from './projects.js';

export const projectMetrics: MetricGroup<Projects> = {
  prefix: 'openebs_project_',
  label: 'project',
  metrics: {
    gaps: 'Places whose data was promised protection, and has none. Each host reports the projects of all hosts.',
    problems:
      'Other problems, such as a failed backup of its directories. `docker openebs status` names them.',
  },
  read(projects) {
    // Several hosts can have a project with the same name.
    const byName = Map.groupBy(projects.reports(), ({ name }) => name);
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
