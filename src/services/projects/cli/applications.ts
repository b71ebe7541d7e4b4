/** The command `project ls`: the table of applications that the dashboard shows too. */
import { readStatus } from '../../../admin/status/documents.js';
import { problemsOf } from '../../../admin/status/problems.js';
import { COPIES, judgeApplications, readOverviewParts, safeguardsOf } from '../../../cli/applications.js';
import { exitCodes, Failure, type Run } from '../../../cli/command.js';
import { AGE, type ApplicationRow, type Cell } from '../../../cli/dashboard/messages.js';
import { listOf, type ListOptions } from '../../../cli/output/listing.js';
import { timeSince } from '../../../cli/point-in-time.js';
import type { projectRowJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';

interface Column {
  readonly head: string;
  readonly textOf: (application: ApplicationRow) => string;
}

/** Its text names another host, so it follows the column of the project's own. */
const STANDBY = 'Standby';

const ORIGINAL: Column = {
  head: 'COPY OF',
  textOf: ({ copiedAt, copyOf }) => (copyOf && copiedAt ? `${copyOf} (${timeSince(copiedAt)} old)` : '-'),
};

export const listProjects: Run<ListOptions, readonly JsonOf<typeof projectRowJson>[]> = async (
  { options },
  { admin, services },
) => {
  const status = await readStatus(admin, services);
  const parts = await readOverviewParts(admin, services, status);
  const all = judgeApplications(status, parts, problemsOf(status));
  if (all === null)
    throw new Failure(
      exitCodes.failed,
      'cannot list the projects, because etcd does not answer: see "docker openebs status". "docker compose ls" lists those of this host',
    );
  const titles = safeguardsOf(services, all).filter((title) => title !== COPIES);
  const columns: Column[] = [
    { head: 'PROJECT', textOf: ({ kind, name }) => (kind === 'project' ? name : `${name} (container)`) },
    { head: 'STATE', textOf: ({ state }) => state },
    ...(all.some(({ copyOf }) => copyOf) ? [ORIGINAL] : []),
    ...titles.filter((title) => title !== STANDBY).map(columnOf),
    ...(status.nodes.nodes.length > 1 ? [{ head: 'HOST', textOf: ({ host }: ApplicationRow) => host }] : []),
    ...titles.filter((title) => title === STANDBY).map(columnOf),
  ];
  const listed = options.quiet ? all.filter(({ kind }) => kind === 'project') : all;
  return listOf(
    {
      items: listed.map((application) => ({ ...application, project: application.name })),
      heads: columns.map(({ head }) => head),
      rowOf: (application) => columns.map(({ textOf }) => textOf(application)),
      filters: { host: ({ host }, name) => host === name },
    },
    options,
  );
};

function columnOf(title: string): Column {
  return { head: title.toUpperCase(), textOf: ({ safeguards }) => describeCell(safeguards[title]) };
}

function describeCell({ detail, text, time }: Cell = { text: '' }): string {
  const joined = detail === undefined ? text : `${text} (${detail})`;
  return time === undefined ? joined : joined.replaceAll(AGE, timeSince(time));
}
