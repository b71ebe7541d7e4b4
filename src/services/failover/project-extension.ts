/** The option `failover` of `project protect`, which asks for a failover without a label. */
import { AppError } from '../../errors.js';
import { quote } from '../../lib/text.js';
import { type ProjectExtension, type ProjectRecord, volumesOf } from '../projects/front.js';
import { standbyOf } from './standby-text.js';
import type { FailoverView } from './view.js';

export const OPTION = 'failover';

/** @param viewOf returns the state of the failover of a project, if it has one */
export function createProjectExtension(
  viewOf: (project: ProjectRecord) => FailoverView | undefined,
): ProjectExtension {
  return {
    options: {
      [OPTION](text) {
        if (['true', 'false'].includes(text)) return text;
        throw new AppError('invalid_argument', `invalid option ${OPTION} ${quote(text)}: use true or false`);
      },
    },
    optionsInSharedPool: { [OPTION]: 'true' },
    reportOn(project) {
      const view = viewOf(project);
      const asked =
        project.protection?.options[OPTION] === 'true'
          ? 'on; "docker openebs project ls" shows its standby'
          : '';
      return {
        isPromised: false,
        facts: [[view ? 'standby' : OPTION, view ? standbyOf(view) : asked]],
        values: { standby: view?.standby ?? null },
        gaps: [],
        problems: [],
      };
    },
  };
}

/**
 * True if the protection of a project of this host has the option. Right after a failover, only the record of
 * its former host has that protection.
 * @param volumes the names of those that its containers mount here
 */
export function isAskedByProtection(
  records: readonly ProjectRecord[],
  {
    name,
    node,
    volumes,
  }: { readonly name: string; readonly node: string; readonly volumes: readonly string[] },
): boolean {
  const all = records.filter((one) => one.name === name && one.protection !== undefined);
  const record =
    all.find((one) => one.node === node) ??
    all.find((one) => volumesOf(one).some((volume) => volumes.includes(volume)));
  return record?.protection?.options[OPTION] === 'true';
}
