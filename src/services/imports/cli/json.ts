/** The JSON of `volume import`. */
import { orPlan } from '../../../cli/json/common.js';
import { byOption, object, string, strings } from '../../../cli/json/shape.js';

export const importedVolumeJson = orPlan(
  byOption(
    'rbdImage',
    object({ volume: string }),
    object({ volume: string, operation: string, originals: strings }),
  ),
);
