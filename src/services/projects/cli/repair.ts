/** The command that writes the deleted files of a project again. */
import type { Run } from '../../../cli/command.js';
import { type PlanOptions, reviewPlan } from '../../../cli/consent.js';
import type { JsonOf } from '../../../cli/json/shape.js';
import { lines } from '../../../cli/output/table.js';
import { plain } from '../../../lib/text.js';
import type { restoredFilesJson } from './json.js';
import { openProject } from './open-project.js';
import { CHANGE_TIMEOUT_MS } from './snapshots.js';

/** Runs `project repair`. The plugin writes only what the command has listed. */
export const restoreFiles: Run<PlanOptions, JsonOf<typeof restoredFilesJson>> = async (
  { names: [project = ''], options },
  context,
) => {
  const { admin } = await openProject(context, project);
  const restore = (files: readonly string[]) =>
    admin.post('/v1/projects/deleted-files', { project, files }, CHANGE_TIMEOUT_MS);
  const { deleted: files } = await restore([]);
  const none = `no file of project ${project} is deleted`;
  const planned = await reviewPlan(context, options, files.length > 0 ? 'Write them?' : null, () =>
    files.length > 0
      ? files.map((file) => `${plain(file)} gets the content that Compose has last used`)
      : [none],
  );
  if (planned) return planned;
  if (files.length === 0) return { document: { project, files }, text: '', notes: [none] };
  await restore(files);
  const ofData = `if its data is gone too: docker openebs snapshot rollback -p ${project} --data-only`;
  return { document: { project, files }, text: lines(files.map(plain)), notes: [ofData] };
};
