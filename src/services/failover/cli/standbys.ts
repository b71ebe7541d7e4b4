/** Shows for each project its standby, or why it has none. */
import type { FailoversMessage } from '../admin-routes.js';
import { standbyOf } from '../standby-text.js';
import type { FailoverView } from '../view.js';

type Row = readonly string[];

const NOT_ASKED = 'none: needs the label openebs.failover=true';
/** Empty cells for the numbers that only the project's host knows. */
const NO_FIGURES = ['', '', ''];

/**
 * Adds the host and the standby to each row, and rows for the single containers and the projects of other
 * hosts.
 * @param rows the name and three figures of each project of this host
 */
export function withStandbys(rows: readonly Row[], { failovers, host }: FailoversMessage): Row[] {
  const viewOf = ([name]: Row) =>
    failovers.find((one) => one.kind === 'project' && one.host === host && one.name === name);
  const shown = new Set(rows.map(viewOf));
  return [
    ...rows.flatMap((row) => {
      const view = viewOf(row);
      return view ? rowsOf(row, view) : [[...row, host, NOT_ASKED]];
    }),
    ...failovers
      .filter((view) => !shown.has(view))
      .flatMap((view) =>
        rowsOf([view.kind === 'project' ? view.name : `${view.name} (container)`, ...NO_FIGURES], view),
      ),
  ];
}

/** Each further problem has a row of its own. */
function rowsOf(start: Row, view: FailoverView): Row[] {
  const more = view.problems.slice(1).map((problem) => ['', ...NO_FIGURES, '', problem]);
  return [[...start, view.host, standbyOf(view)], ...more];
}
