/**
 * The image of the plugin's own containers. The plugin contains it as image.tar.gz, and its description as
 * image.json.
 *
 * Never use the image by its name: anybody who can build images can reuse the name, and containers of that
 * image would get the privileges of the data plane. Only the ID identifies the content.
 */
import { createReadStream } from 'node:fs';
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { isDeepStrictEqual } from 'node:util';
import type Docker from 'dockerode';
import { z } from 'zod';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { asObject, asText, parseJson } from '../lib/json.js';
import { unlessAborted } from '../lib/sleep.js';
import { call, orAbsent, request, statusOf } from './engine-call.js';
import { IMPORTING } from './importing.js';

const shape = z.object({
  reference: z.string(),
  /** SHA-256 of the image's uncompressed tar. */
  layer: z.string(),
  entrypoint: z.array(z.string()).min(1),
});

/** The name and the content of an image. */
export type ImageDescription = z.infer<typeof shape>;

/** An image in a registry. */
export interface PublishedImage extends ImageDescription {
  /** Returns its name there, with a tag. */
  readonly findName: (ctx: Ctx) => Promise<string>;
}

/** The image as the plugin contains it, before its import into the engine. */
export interface PackedImage extends ImageDescription {
  /** Path of the root file system (tar, gzipped). */
  readonly archive: string;
}

/** Reads the description of the image that the plugin contains in this directory. */
export async function readPackedImage(directory: string): Promise<PackedImage> {
  const description = await readImageDescription(path.join(directory, 'image.json'));
  return { ...description, archive: path.join(directory, 'image.tar.gz') };
}

/** Reads a file such as image.json. */
export async function readImageDescription(file: string): Promise<ImageDescription> {
  return shape.parse(JSON.parse(await readFile(file, 'utf8')));
}

const IMPORT_TIMEOUT_MS = 180_000;
/** Enough for 40 MB at 0.5 Mbit/s. */
const PULL_TIMEOUT_MS = 900_000;

export type OwnImageState = 'unknown' | 'importing' | 'ready';

/** Makes sure that the engine has the plugin's image, with the expected content. */
export class OwnImage {
  readonly #docker: Docker;
  readonly #source: PackedImage | PublishedImage;
  #known: string | null = null;
  #importing: Promise<string> | null = null;

  constructor(docker: Docker, source: PackedImage | PublishedImage) {
    this.#docker = docker;
    this.#source = source;
  }

  get reference(): string {
    return this.#source.reference;
  }

  /** SHA-256 of its content. */
  get layer(): string {
    return this.#source.layer;
  }

  /** `unknown`: the engine has not answered yet, or the last import has failed. */
  get state(): OwnImageState {
    if (this.#importing !== null) return 'importing';
    return this.#known === null ? 'unknown' : 'ready';
  }

  /** Returns the ID of the image, and imports or pulls it if the engine does not have it. */
  async ensure(ctx: Ctx): Promise<string> {
    this.#known = await this.#find(ctx);
    if (this.#known !== null) return this.#known;
    // The import continues after the caller's timeout. Otherwise a slow import would restart with each mount.
    const importing = (this.#importing ??= this.#obtain({ ...ctx, signal: new AbortController().signal }));
    return unlessAborted(importing, ctx.signal).catch((cause: unknown) => {
      if (!ctx.signal.aborted) throw cause;
      throw new AppError('unavailable', IMPORTING, { cause });
    });
  }

  removeOlder(ctx: Ctx): Promise<void> {
    const [repository] = splitReference(this.reference);
    return call(ctx, `remove old images of ${repository}`, async (abortSignal) => {
      const filters = { reference: [`${repository}:*`] };
      const images = await this.#docker.listImages({ filters, abortSignal });
      const tags = images.flatMap((image) => image.RepoTags ?? []);
      for (const tag of tags.filter((name) => name.startsWith(`${repository}:`) && name !== this.reference)) {
        await this.#docker
          .getImage(tag)
          .remove({ abortSignal })
          .catch((reason: unknown) => {
            // Containers still use it, or it is gone already.
            if (statusOf(reason) !== 409 && statusOf(reason) !== 404) throw reason;
          });
      }
    });
  }

  async #find(ctx: Ctx): Promise<string | null> {
    if (this.#known !== null && (await this.#inspect(ctx, this.#known))) return this.#known;
    const named = await this.#inspect(ctx, this.reference);
    return named && hasContent(named, this.#source) ? named.Id : null;
  }

  #inspect(ctx: Ctx, idOrName: string): Promise<Docker.ImageInspectInfo | null> {
    return call(ctx, `find image ${idOrName}`, (signal) =>
      orAbsent(async () => {
        const found = await request(this.#docker, `/images/${idOrName}/json`, signal);
        return found as Docker.ImageInspectInfo;
      }, null),
    );
  }

  async #obtain(ctx: Ctx): Promise<string> {
    const source = this.#source;
    try {
      return (this.#known = await ('archive' in source
        ? this.#import(ctx, source)
        : this.#pull(ctx, source)));
    } finally {
      this.#importing = null;
    }
  }

  /**
   * Pulls the image, unless a user has already pulled it. Only a user can pull from a private registry,
   * because Docker keeps the password in the client.
   */
  async #pull(ctx: Ctx, source: PublishedImage): Promise<string> {
    const name = await source.findName(ctx);
    const find = async () => {
      const found = await this.#inspect(ctx, name);
      return found && hasContent(found, source) ? found.Id : null;
    };
    let id = await find();
    if (id === null) {
      await this.#download(ctx, name);
      id = await find();
    }
    if (id === null)
      throw new AppError(
        'unavailable',
        `the image ${name} is not the one that was released with this plugin, so the plugin does not run it: tell the owner of that registry`,
      );
    const [repo, tag] = splitReference(source.reference);
    await call(ctx, `rename image ${name}`, async (abortSignal) => {
      await this.#docker.getImage(id).tag({ repo, tag, abortSignal });
      // Remove the registry's name, because upgrades and uninstall.sh know only the local name.
      await this.#docker.getImage(name).remove({ abortSignal });
    });
    return id;
  }

  async #download(ctx: Ctx, name: string): Promise<void> {
    ctx.log.info({ image: name }, 'pulling an image for the containers of the plugin');
    const [fromImage, tag] = splitReference(name);
    const run = async (abortSignal: AbortSignal) => {
      const lines = (await text(await this.#docker.createImage({ fromImage, tag, abortSignal }))).split('\n');
      // If a download fails after it has begun, the HTTP status still says success.
      const error = lines.map((line) => asText(asObject(parseJson(line))['error'])).find(Boolean);
      if (error !== undefined) throw new AppError('unavailable', `cannot pull ${name}: ${error}`);
    };
    await call(ctx, `pull ${name}`, run, PULL_TIMEOUT_MS).catch((cause: unknown) => {
      const remedy = `Make sure that this host reaches the registry. If that needs a password, log in and run there: docker pull ${name}`;
      throw new AppError('unavailable', `${AppError.from(cause).message.trim()}. ${remedy}`, { cause });
    });
  }

  #import(ctx: Ctx, { reference, entrypoint, archive }: PackedImage): Promise<string> {
    ctx.log.info({ image: reference }, 'importing the image for the containers of the plugin');
    const [repo, tag] = splitReference(reference);
    const changes = [`ENTRYPOINT ${JSON.stringify(entrypoint)}`, 'LABEL openebs.role=image'];
    const run = async (abortSignal: AbortSignal): Promise<string> => {
      const options = { repo, tag, changes, abortSignal };
      const output = await this.#docker.importImage(createReadStream(archive), options);
      const id = /"(sha256:[0-9a-f]{64})"/.exec(await text(output))?.[1];
      if (id !== undefined) return id;
      throw new AppError(
        'unavailable',
        `the engine imported the image ${reference} but did not report its ID`,
      );
    };
    return call(ctx, `import image ${reference}`, run, IMPORT_TIMEOUT_MS);
  }
}

function splitReference(reference: string): [repository: string, tag: string] {
  const colon = reference.lastIndexOf(':');
  return [reference.slice(0, colon), reference.slice(colon + 1)];
}

const DEFAULT_PATH = 'PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';

/**
 * Compares the configuration as well as the files, because a derived image can add variables or a health
 * check without changing a file.
 */
function hasContent(
  { RootFS, Config }: Docker.ImageInspectInfo,
  { layer, entrypoint }: ImageDescription,
): boolean {
  // `Config` can be missing, although its type does not say so.
  const { Entrypoint, Env, ...others } = { ...Config };
  const isPlain = Object.entries(others).every(([name, value]) => name === 'Labels' || isUnset(value));
  const hasPlainEnv = isUnset(Env) || isDeepStrictEqual(Env, [DEFAULT_PATH]);
  const isSame = isDeepStrictEqual([RootFS.Layers, Entrypoint], [[`sha256:${layer}`], entrypoint]);
  return isPlain && hasPlainEnv && isSame;
}

function isUnset(value: unknown): boolean {
  if (typeof value === 'object' && value !== null) return Object.keys(value).length === 0;
  return value === undefined || value === null || value === '' || value === false;
}
