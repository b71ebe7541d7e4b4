/** The command `volume resize`. */
import type { Run } from './command.js';
import { followOperation } from './operations.js';
import type { operationJson } from './json/common.js';
import type { JsonOf } from './json/shape.js';

/** Longer than a resize waits for other hosts. */
const TIMEOUT_MS = 10 * 60_000;

/** Starts a resize, and prints its steps until it has ended. The resize continues if this command ends. */
export const resizeVolume: Run<unknown, JsonOf<typeof operationJson>> = async (
  { names: [volume = '', size = ''] },
  context,
) => {
  const { id } = await context.admin.post('/v1/resizes', { volume, size });
  const resize = await followOperation(context, id, TIMEOUT_MS);
  return { document: resize, text: `${volume}\n`, notes: resize.remarks };
};
