/** Reads the labels with which a user controls the backup of a service. */
import type { Ctx } from '../../../context.js';
import { labelsOf } from '../../../docker/container-labels.js';
import type { Engine } from '../../../docker/engine.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { asText } from '../../../lib/json.js';
import type { ServiceLabels } from './places.js';

/** Has the paths in a container whose data is left out, with commas between them. */
const EXCLUDE_LABEL = 'openebs.exclude';
const STOP_LABEL = 'docker-volume-backup.stop-during-backup';

/** An image must not be able to keep its own data out of the backups. */
export async function readServiceLabels(
  ctx: Ctx,
  engine: Engine,
  { image, spec }: SavedContainer,
): Promise<ServiceLabels> {
  const labels = labelsOf(spec);
  const isLabeled = EXCLUDE_LABEL in labels || STOP_LABEL in labels;
  const inspected = isLabeled ? await engine.inspect(ctx, 'images', image.id) : null;
  const own = (name: string) =>
    inspected && labelsOf(inspected)[name] !== labels[name] ? asText(labels[name]) : '';
  return {
    excluded: own(EXCLUDE_LABEL)
      .split(',')
      .map((target) => target.trim().replace(/(.)\/+$/, '$1')),
    stopsForBackup: !['', 'false'].includes(own(STOP_LABEL)),
  };
}
