/** The JSON of `volume import`. */
import { byOption, object, string, strings } from '../../../cli/json/shape.js';

export const importedVolumeJson = byOption(
  'rbdImage',
  object({ volume: string }),
  object({ volume: string, operation: string, originals: strings }),
);
