/** The command `volume resize`. */
import type { BegunMessage, ResizeRequest } from '../admin/messages.js';
import type { Run } from './command.js';
import { followOperation } from './operations.js';

/** Longer than a resize waits for other hosts. */
const TIMEOUT_MS = 10 * 60_000;

/** Begins a resize, and prints its steps until it has ended. The resize does not need this command to go on. */
export const resizeVolume: Run = async ({ names: [volume = '', size = ''] }, context) => {
  const request: ResizeRequest = { volume, size };
  const { id } = await context.admin.post<BegunMessage>('/v1/resizes', request);
  const resize = await followOperation(context, id, TIMEOUT_MS);
  return { document: resize, text: `${volume}\n`, notes: resize.remark === '' ? [] : [resize.remark] };
};
