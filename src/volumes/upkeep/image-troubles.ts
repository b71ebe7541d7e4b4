/** Tells other hosts why their mounts wait while this host imports the image of its containers. */
import type { Engine } from '../../docker/engine.js';
import { IMPORTING } from '../../docker/own-image.js';
import type { VolumeRecords } from '../records/volume-records.js';

export interface ImageTroublesDeps {
  readonly node: string;
  readonly engine: Pick<Engine, 'imageState'>;
  readonly records: Pick<VolumeRecords, 'targetsOn' | 'attachment' | 'nodeName'>;
}

/** Volume name -> problem, for volumes of this host whose target has not admitted the host that wants them. */
export function findImageTroubles({ engine, node, records }: ImageTroublesDeps): Record<string, string> {
  if (engine.imageState() !== 'importing') return {};
  const waiting = records.targetsOn(node).filter(({ volumeId }) => {
    const attachment = records.attachment(volumeId);
    return attachment !== null && attachment.node !== node && attachment.admitted !== true;
  });
  return Object.fromEntries(
    waiting.map(({ volume }) => [volume, `on host ${records.nodeName(node)}, ${IMPORTING}`]),
  );
}
