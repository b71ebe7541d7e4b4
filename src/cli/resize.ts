/** The command `volume resize`. */
import type { ResizeMessage, ResizeRequest } from '../admin/messages.js';
import { exitCodes, Failure, type Run } from './command.js';
import { waitFor } from './wait.js';

/** Longer than a resize waits for other hosts. */
const TIMEOUT_MS = 10 * 60_000;

/** Begins a resize, and prints its steps until it has ended. The resize does not need this command to go on. */
export const resizeVolume: Run = async ({ names: [volume = '', size = ''] }, context) => {
  const request: ResizeRequest = { volume, size };
  const { id } = await context.admin.post<ResizeMessage>('/v1/resizes', request);
  const resize = await waitFor(context, {
    timeoutMs: TIMEOUT_MS,
    poll: (timeoutMs) => context.admin.get<ResizeMessage>(`/v1/resizes/${id}`, {}, timeoutMs),
    missing: ({ state, step }) => (state === 'running' ? step || 'waiting for the host with the data' : null),
    reason: ({ error }) => error || null,
  });
  if (resize.state !== 'succeeded')
    throw new Failure(exitCodes.failed, resize.error || `the resize of volume ${volume} was canceled`);
  return { document: resize, text: `${volume}\n`, notes: resize.remark === '' ? [] : [resize.remark] };
};
