/** Finds the Compose projects whose snapshot, rollback or move is in progress, or has failed. */
import { type Documents, type Finding, note } from './finding.js';

const KINDS = ['project snapshot', 'project rollback', 'project move'];

/** Reports the last operation of each project, unless it has succeeded or was canceled. */
export function* projectFindings({ operations }: Documents): Generator<Finding> {
  const all = (operations?.operations ?? []).filter(({ kind }) => KINDS.includes(kind));
  const newest = new Map(all.map((operation) => [`${operation.node} ${operation.subject}`, operation]));
  for (const { kind, subject, host, state, error, remark, endedAt } of newest.values()) {
    const [object, what] = [`project ${subject}`, `a ${kind} on host ${host}`];
    const details = [error, remark].filter((part) => part !== '');
    if (state === 'running')
      yield note(
        object,
        [`${what} is in progress`, ...details].join(': '),
        'to see how far it is: docker openebs operation ls',
      );
    if (state === 'failed') yield note(object, [`${what} failed at ${endedAt ?? ''}`, ...details].join(': '));
  }
}
