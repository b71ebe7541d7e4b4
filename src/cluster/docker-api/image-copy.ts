/** Copies one image from the engine of a host to that of another. */
import { Readable } from 'node:stream';
import type { EngineHost } from '../engines/engines.js';
import type { Ctx } from '../../context.js';
import { refusalOf } from '../../docker/engine-call.js';
import { AppError, hasCode } from '../../errors.js';
import type { ApiProxy } from './api-proxy.js';

export interface ImageTransfer {
  /** A name with a tag, or an ID. */
  readonly image: string;
  readonly from: EngineHost;
  readonly to: EngineHost;
}

/**
 * Copies an image, and returns its name or ID on the destination. The ID changes if the two engines use
 * different image stores.
 * @throws `unavailable` if an engine does not answer, `conflict` if it refuses
 */
export async function copyImage(
  ctx: Ctx,
  proxy: ApiProxy,
  { image, from, to }: ImageTransfer,
  onBytes: (bytes: number) => void,
): Promise<string> {
  const what = `cannot copy image ${image} from host ${from.name} to host ${to.name}`;
  // Ends both requests, also if one engine has failed while the other one still sends or waits.
  const ending = new AbortController();
  const copying = { ...ctx, signal: AbortSignal.any([ctx.signal, ending.signal]) };
  try {
    const archive = await proxy.engineOf(ctx, from).saveImage(copying, image);
    const counted = Readable.from(count(archive, onBytes), { objectMode: false });
    // The archive can fail before the other engine reads it. `loadImage` notices that.
    archive.on('error', () => undefined);
    return (await proxy.engineOf(ctx, to).loadImage(copying, counted)) ?? image;
  } catch (cause) {
    const isRefused = refusalOf(cause) !== undefined || hasCode(cause, 'conflict');
    throw new AppError(isRefused ? 'conflict' : 'unavailable', `${what}: ${AppError.from(cause).message}`, {
      cause,
    });
  } finally {
    ending.abort();
  }
}

async function* count(stream: AsyncIterable<Buffer>, onBytes: (bytes: number) => void) {
  for await (const chunk of stream) {
    onBytes(chunk.length);
    yield chunk;
  }
}
