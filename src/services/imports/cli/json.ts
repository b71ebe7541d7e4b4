/** The JSON of `volume import` and `volume restore`. */
import { orPlan } from '../../../cli/json/common.js';
import { byOption, list, maybe, object, string, strings } from '../../../cli/json/shape.js';
import { deletedVolume, restoredVolumeJson } from '../../../cli/json/volumes.js';

export const importedVolumeJson = orPlan(
  byOption(
    'rbdImage',
    object({ volume: string }),
    object({ volume: string, operation: string, originals: strings }),
  ),
);

export const restoreJson = orPlan(
  byOption(
    'replace',
    object({
      volumes: list(object({ restored: deletedVolume, keptAs: maybe(string) })),
      containers: strings,
    }),
    restoredVolumeJson,
  ),
);
