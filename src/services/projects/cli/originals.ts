/** The command `project prune`, and what other commands say about originals. */
import type { AdminClient } from '../../../admin/client.js';
import { exitCodes, printLines, type Run } from '../../../cli/command.js';
import { type PlanOptions, requireConsent } from '../../../cli/consent.js';
import { count, size, table } from '../../../cli/output/table.js';
import { few, plain } from '../../../lib/text.js';
import type { OriginalView } from '../protection/originals.js';
import type { OpenProject } from './open-project.js';
import { CHANGE_TIMEOUT_MS, OPERATION_TIMEOUT_MS } from './snapshots.js';
import type { prunedProjectJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';

/** It asks only this host, because originals stay behind when their project moves. */
export const pruneProject: Run<PlanOptions, JsonOf<typeof prunedProjectJson>> = async (
  { names: [project = ''], options },
  context,
) => {
  const { admin } = context;
  const originals = await listOn(admin, project);
  if (originals.length === 0)
    return {
      document: { project, originals, deleted: [], failures: [] },
      text: '',
      notes: [`this host has no originals of project ${project}`],
    };
  if (options.dryRun)
    return {
      document: { project, originals },
      text: describeOriginals(originals),
      notes: warningsOn(originals),
    };

  printLines(context, describeOriginals(originals));
  printLines(context, warningsOn(originals));
  const risk = originals.some((one) => one.mayBeOnlyCopy) ? ', and possibly the only copy of some data' : '';
  await requireConsent(context, options, {
    question: `Delete ${count(originals.length, 'original')} for good${risk}?`,
    outcome: 'nothing was deleted',
  });
  const request = { project, agreed: originals.map(({ name }) => name) };
  const { deleted, failures } = await admin.post('/v1/project-prunes', request, OPERATION_TIMEOUT_MS);
  return {
    document: { project, deleted, failures },
    text: `deleted ${count(deleted.length, 'original')}, and freed ${sizeOf(deleted)}\n`,
    notes: [...failures],
    exitCode: failures.length > 0 ? exitCodes.failed : exitCodes.ok,
  };
};

/** Returns the originals on the host of a project, and on this one. */
export async function findOriginals(
  here: AdminClient,
  { admin, isHere, view }: OpenProject,
): Promise<OriginalView[]> {
  return [...(await listOn(admin, view.name)), ...(isHere ? [] : await listOn(here, view.name))];
}

export function describeOriginals(originals: readonly OriginalView[]): string {
  const rows = originals.map(({ bytes, kind, name, since }) => [
    kind === 'directory' ? name : `local volume ${name}`,
    size(bytes),
    since.slice(0, 'YYYY-MM-DD'.length),
  ]);
  return table(['ORIGINAL', 'SIZE', 'KEPT SINCE'], rows);
}

/** Says for each host how to free their space. */
export function notesOnOriginals(project: string, originals: readonly OriginalView[]): string[] {
  const ofHosts = Array.from(new Set(originals.map(({ host }) => host)), (host) => {
    const kept = originals.filter((one) => one.host === host);
    return `host ${host} keeps ${count(kept.length, 'original')} of ${sizeOf(kept)}: to free that space, run "docker openebs project prune ${project}" there`;
  });
  return [...warningsOn(originals), ...ofHosts];
}

/** For a command that shows no table of them. */
export function nameOriginals(originals: readonly OriginalView[]): string[] {
  const names = originals.map(({ name }) => plain(name));
  return names.length > 0 ? [`the data from before the protection is still in ${few(names)}`] : [];
}

async function listOn(admin: AdminClient, project: string): Promise<readonly OriginalView[]> {
  return (await admin.post('/v1/projects/originals', { project }, CHANGE_TIMEOUT_MS)).originals;
}

function warningsOn(originals: readonly OriginalView[]): string[] {
  return originals
    .filter(({ mayBeOnlyCopy }) => mayBeOnlyCopy)
    .map(
      ({ name, volume }) =>
        `warning: ${plain(name)} may be the only copy of its data, because volume ${volume} was lost, removed or replaced`,
    );
}

function sizeOf(originals: readonly OriginalView[]): string {
  return size(originals.reduce((sum, { bytes }) => sum + bytes, 0));
}
