/** The targets (VSMs) of the cluster's volumes, each with its address and state. */
import { z } from 'zod';
import { keys } from '../../../cluster/state/keys.js';
import type { PolicyDefinition, Subject } from '../policy.js';

const config = z.strictObject({});

/**
 * Details that only the plugin knows, not the engine. Without them the container is no target, whatever its
 * labels say.
 */
const known = z.looseObject({
  volumeId: z.string(),
  iqn: z.string(),
  portal: z.string(),
  sizeBytes: z.number(),
  state: z.string(),
  error: z.string(),
  initiators: z.array(z.string()),
});

/** What the plugin knows about a target. */
export type VsmFacts = z.infer<typeof known>;
/** Name of the field that the plugin adds to the inspection of a target, with its `VsmFacts`. */
export const VSM = 'Vsm';

function entryOf({ labels, name, node, container, inspect }: Subject): Record<string, unknown> | null {
  const volume = labels['openebs.volume'] ?? '';
  if (labels['openebs.role'] !== 'target' || volume === '' || !container) return null;
  const facts = known.safeParse(inspect[VSM]);
  if (!facts.success) return null;
  const entry = { volume, node: node.id, container: name, ...facts.data };
  return { [`${keys.vsms}${encodeURIComponent(volume)}`]: entry };
}

export const vsm: PolicyDefinition<z.infer<typeof config>> = {
  name: 'vsm',
  config,
  functions: { container: entryOf },
};
