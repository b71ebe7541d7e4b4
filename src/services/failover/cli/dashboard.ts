/** Adds the standby of each application to the dashboard. */
import { getIfAnswered } from '../../../admin/client.js';
import type { Cell } from '../../../cli/dashboard/messages.js';
import type { DashboardPart } from '../../../cli/dashboard/part.js';
import type { FailoverView } from '../view.js';

const STANDBY = 'Standby';

export const dashboard: DashboardPart = {
  layout: { safeguards: [STANDBY] },
  async readOverview(admin, { nodes: { nodes } }) {
    const answer = await getIfAnswered(admin, '/v1/failovers');
    return {
      // A container needs no volume to fail over.
      unlisted: (answer?.failovers ?? [])
        .filter(({ kind }) => kind === 'container')
        .map(({ host, kind, name, state }) => ({
          host,
          kind,
          name,
          state: state === 'stopped' ? state : 'running',
          volumes: [],
        })),
      // A host that returns has a heartbeat before its engine answers.
      outdated: (answer?.failovers ?? []).flatMap(({ formerHosts = [], kind, name }) =>
        formerHosts.map((host) => ({ host, kind, name })),
      ),
      notesOnApplication({ host, kind, name }) {
        const view = answer?.failovers.find(
          (one) => one.host === host && one.kind === kind && one.name === name,
        );
        const facts = answer ? { standby: view?.standby ?? null, failover: view?.state ?? null } : {};
        if (view === undefined && nodes.length === 1) return { facts };
        const absent: Cell = { text: answer ? 'none' : 'unknown', tone: 'absent' };
        return { facts, safeguards: { [STANDBY]: view ? standbyOf(view) : absent } };
      },
    };
  },
};

function standbyOf({ hasLastVersion, problems, standby, state }: FailoverView): Cell {
  const cells: Record<FailoverView['state'], Cell> = {
    ready: { text: standby ?? '', tone: 'good' },
    preparing: { text: 'in preparation', tone: 'busy' },
    unready: {
      text: standby ?? 'none',
      tone: 'bad',
      detail: `${hasLastVersion ? 'not ready' : 'cannot fail over'}: ${problems.join('; ')}`,
    },
    down: { text: standby ?? 'none', tone: 'bad', detail: 'has an older version' },
    stopped: { text: 'none', tone: 'absent', detail: 'while it is stopped' },
    starting: { text: 'failing over', tone: 'busy' },
    failed: { text: 'failover failed', tone: 'bad' },
  };
  return cells[state];
}
