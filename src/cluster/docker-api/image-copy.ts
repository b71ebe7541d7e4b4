/** Copies one image from the engine of a host to that of another. */
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import type { EngineHost } from '../engines/engines.js';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { asObject, asText, parseJson } from '../../lib/json.js';
import { linesOf } from '../../lib/lines.js';
import type { EngineClient } from './engine-client.js';

const MAX_LINE_CHARS = 2 ** 20;

/** An image to copy from one host to another. */
export interface ImageTransfer {
  /** A name with a tag, or an ID. */
  readonly image: string;
  readonly from: EngineHost;
  readonly to: EngineHost;
}

/**
 * Copies an image, and returns how the other engine calls it. An ID changes if the two engines store images in different ways.
 * @throws `unavailable` if an engine does not answer, `conflict` if it refuses
 */
export async function copyImage(
  ctx: Ctx,
  client: EngineClient,
  { image, from, to }: ImageTransfer,
  onBytes: (bytes: number) => void,
): Promise<string> {
  const what = `cannot copy image ${image} from host ${from.name} to host ${to.name}`;
  try {
    const save = { path: `/images/get?names=${encodeURIComponent(image)}`, version: '' };
    const archive = await client.stream(ctx, from, save);
    if (archive.statusCode !== 200)
      throw new AppError('conflict', asText(asObject(parseJson(await text(archive)))['message']));
    const counted = Readable.from(count(archive, onBytes), { objectMode: false });
    return (await load(ctx, client, to, counted).finally(() => archive.destroy())) ?? image;
  } catch (cause) {
    const { code, message } = AppError.from(cause, 'unavailable');
    throw new AppError(code, `${what}: ${message}`, { cause });
  }
}

/** Returns the ID of an image that the archive has without a tag. */
async function load(
  ctx: Ctx,
  client: EngineClient,
  to: EngineHost,
  archive: Readable,
): Promise<string | undefined> {
  const request = { method: 'POST', path: '/images/load?quiet=1', version: '' };
  const answer = await client.stream(ctx, to, request, archive);
  let id: string | undefined;
  for await (const line of linesOf(answer, MAX_LINE_CHARS)) {
    const { error, message, stream } = asObject(parseJson(line ?? ''));
    const reason =
      asText(error) || (answer.statusCode === 200 ? '' : asText(message) || 'it rejects the image');
    if (reason !== '') throw new AppError('conflict', reason);
    id = /ID: (sha256:[0-9a-f]{64})/.exec(asText(stream))?.[1] ?? id;
  }
  return id;
}

/** Returns the architecture of a host, such as `amd64`. */
export async function architectureOf(ctx: Ctx, client: EngineClient, host: EngineHost): Promise<string> {
  const answer = await client.ask(ctx, host, { path: '/version', version: '' });
  return asText(asObject(parseJson(answer.text))['Arch']);
}

async function* count(stream: AsyncIterable<Buffer>, onBytes: (bytes: number) => void) {
  for await (const chunk of stream) {
    onBytes(chunk.length);
    yield chunk;
  }
}
