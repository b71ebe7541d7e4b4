/** Adds the standby of each application to the dashboard. */
import { getIfAnswered } from '../../../admin/client.js';
import type { Cell } from '../../../cli/dashboard/messages.js';
import type { DashboardPart } from '../../../cli/dashboard/part.js';
import type { FailoverView } from '../view.js';

const STANDBY = 'Standby';

export const dashboard: DashboardPart = {
  layout: { safeguards: [STANDBY] },
  async readOverview(admin) {
    const answer = await getIfAnswered(admin, '/v1/failovers');
    return {
      notesOnApplication({ host, kind, name }) {
        const view = answer?.failovers.find(
          (one) => one.host === host && one.kind === kind && one.name === name,
        );
        const absent: Cell = { text: answer ? 'none' : 'unknown', tone: 'absent' };
        return { safeguards: { [STANDBY]: view ? standbyOf(view) : absent } };
      },
    };
  },
};

/** The problems of the first screen give the causes. */
function standbyOf({ hasLastVersion, standby, state }: FailoverView): Cell {
  const cells: Record<FailoverView['state'], Cell> = {
    ready: { text: standby ?? '', tone: 'good' },
    preparing: { text: 'in preparation', tone: 'busy' },
    unready: {
      text: standby ?? 'none',
      tone: 'bad',
      detail: hasLastVersion ? 'not ready' : 'cannot fail over',
    },
    down: { text: standby ?? 'none', tone: 'bad', detail: 'has an older version' },
    stopped: { text: 'none', tone: 'absent', detail: 'while it is stopped' },
    starting: { text: 'failing over', tone: 'busy' },
    failed: { text: 'failover failed', tone: 'bad' },
  };
  return cells[state];
}
