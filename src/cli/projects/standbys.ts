/** Shows for each project with failover its standby, or why it has none. */
import type { FailoverView } from '../../admin/messages.js';
import { plain } from '../../lib/text.js';
import { table } from '../output/table.js';

/** Formats a row for each project, and below the table a line for each of their problems. */
export function standbyTable(failovers: readonly FailoverView[]): string {
  const rows = failovers.map(({ name, kind, host, standby, state }) => [
    name,
    kind,
    host,
    standby ?? 'none',
    state,
  ]);
  const problems = failovers.flatMap(({ kind, name, host, problems: texts }) =>
    texts.map((text) => `${kind} ${name} on ${host}: ${plain(text)}\n`),
  );
  return [table(['FAILOVER OF', 'KIND', 'HOST', 'STANDBY', 'STATE'], rows), problems.join('')]
    .filter((part) => part !== '')
    .join('\n');
}
