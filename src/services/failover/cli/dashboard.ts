/** Adds the standbys to the dashboard's table of projects. */
import { getIfAnswered } from '../../../cli/clients.js';
import type { DashboardPart } from '../../../cli/dashboard/part.js';
import { standbyOf } from '../standby-text.js';

export const dashboard: DashboardPart = {
  async readOverview(admin) {
    const answer = await getIfAnswered(admin, '/v1/failovers');
    return {
      projectColumn: {
        title: 'Standby',
        empty: 'not requested',
        hint: 'It needs the label openebs.failover=true',
      },
      projectTexts: (answer?.failovers ?? []).map((view) => {
        return { host: view.host, kind: view.kind, name: view.name, text: standbyOf(view) };
      }),
    };
  },
};
