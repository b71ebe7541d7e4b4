/** Files of a host, reached through its Docker engine: the plugin itself only sees /var/lib and /run. */
import path from 'node:path';
import { Readable } from 'node:stream';
import { text as readAll } from 'node:stream/consumers';
import type { EngineHost } from '../cluster/engines/engines.js';
import { type Ctx, withDeadline } from '../context.js';
import { firstEntryOf, readTar, type TarFile, type TarLink, writeDirectory, writeTar } from './tar.js';
import { AppError } from '../errors.js';
import type { HttpAnswer } from '../lib/http-call.js';
import { asObject, asText, parseJson } from '../lib/json.js';
import { KeyedMutex } from '../lib/keyed-mutex.js';
import type { EngineClient } from '../cluster/docker-api/engine-client.js';

/** `file` is all that exists and is no directory, also a socket or a device. `unknown`: the engine does not tell. */
export type PathKind = 'directory' | 'file' | 'missing' | 'unknown';

/** A name that no directory contains. */
const NEVER = 'openebs-no-such-file';
/** Where the helper container has the path. */
const INSIDE = '/mounted';
const MAX_ARCHIVE_BYTES = 2 ** 20;
/** The headers of a directory fit into this. */
const HEADER_BYTES = 2 ** 14;
const HELPER_MS = 60_000;

/** A path of a host, and where the helper container has it. */
interface Mounted {
  readonly host: EngineHost;
  readonly file: string;
  readonly inside: string;
}

const bind = (Source: string, Target: string) => ({ Type: 'bind', Source, Target });

/** Without an image: such a container can be created, but never started. */
const creationOf = (name: string, Mounts: readonly object[]) => ({
  method: 'POST',
  path: `/containers/create?name=${name}`,
  version: '',
  body: JSON.stringify({ Cmd: ['true'], HostConfig: { Mounts, NetworkMode: 'none', UsernsMode: 'host' } }),
});

/** Reaches the files of a host through a helper container on its engine. */
export class HostFiles {
  readonly #client: EngineClient;
  readonly #helper: string;
  readonly #locks = new KeyedMutex();

  /** @param helper name of the container that exists while a file is read or written. It is fixed, so a crash leaves at most one */
  constructor(client: EngineClient, helper: string) {
    this.#client = client;
    this.#helper = helper;
  }

  /**
   * Requests a container that mounts the path, and then a name below it that does not exist. The engine creates nothing, and its
   * error says which of the two is wrong, and why.
   */
  async kindOf(ctx: Ctx, host: EngineHost, file: string): Promise<PathKind> {
    const mounts = [bind(file, '/one'), bind(path.join(file, NEVER), '/other')];
    const { status, text } = await this.#client.ask(ctx, host, creationOf('', mounts));
    if (status !== 400) return 'unknown';
    const isMissing = text.includes('does not exist');
    if (!text.includes(NEVER)) return isMissing ? 'missing' : 'unknown';
    return isMissing ? 'directory' : 'file';
  }

  /** Whether this host has the directory. */
  async hasDirectory(ctx: Ctx, directory: string): Promise<boolean> {
    return (await this.kindOf(ctx, this.#client.own(), directory)) === 'directory';
  }

  /**
   * A small file, or the files below a small directory.
   * @throws if it is missing; `invalid_argument` if it is too large
   */
  async read(ctx: Ctx, file: string, host = this.#client.own()): Promise<readonly TarFile[]> {
    return readTar(await this.#packWhole(ctx, { host, file, inside: INSIDE }));
  }

  /** Adds or replaces entries below a directory of this host. */
  write(ctx: Ctx, directory: string, entries: readonly (TarFile | TarLink)[]): Promise<void> {
    return this.#unpack(ctx, this.#client.own(), directory, writeTar(entries));
  }

  /**
   * Copies a small file or directory of this host to the same path of another one, with its owners and modes. Missing parents get
   * those of this host too, because they may be all that protects a password.
   */
  async copy(ctx: Ctx, file: string, to: EngineHost): Promise<void> {
    const missing: string[] = [];
    for (
      let one = path.dirname(file);
      (await this.kindOf(ctx, to, one)) === 'missing';
      one = path.dirname(one)
    )
      missing.unshift(one);
    for (const one of missing) await this.unpack(ctx, one, await this.packEmpty(ctx, one), to);
    await this.unpack(ctx, file, await this.pack(ctx, file), to);
  }

  /**
   * Returns a tar archive of a small file or directory of this host.
   * @throws if it is missing; `invalid_argument` if it is too large
   */
  pack(ctx: Ctx, file: string): Promise<Buffer> {
    return this.#packWhole(ctx, this.#mountUnderBaseName(file));
  }

  /** Returns a tar archive of a directory of this host, without its content. */
  async packEmpty(ctx: Ctx, directory: string): Promise<Buffer> {
    return writeDirectory((await firstEntryOf(await this.#pack(ctx, this.#mountUnderBaseName(directory), HEADER_BYTES)))!);
  }

  /** Writes what was packed at this path. */
  unpack(ctx: Ctx, file: string, archive: Buffer, host = this.#client.own()): Promise<void> {
    return this.#unpack(ctx, host, path.dirname(file), archive);
  }

  #mountUnderBaseName(file: string): Mounted {
    return { host: this.#client.own(), file, inside: path.join(INSIDE, path.basename(file)) };
  }

  async #packWhole(ctx: Ctx, mounted: Mounted): Promise<Buffer> {
    const archive = await this.#pack(ctx, mounted, MAX_ARCHIVE_BYTES);
    if (archive.length <= MAX_ARCHIVE_BYTES) return archive;
    throw new AppError('invalid_argument', `cannot read ${mounted.file}: it is larger than 1 MiB`);
  }

  /** Returns a tar archive. If that is longer than the limit, it is cut off somewhere after it. */
  #pack(ctx: Ctx, mounted: Mounted, maxBytes: number): Promise<Buffer> {
    return this.#whileMounted(ctx, mounted, async (limited, archive) => {
      const answer = await this.#client.stream(limited, mounted.host, { path: archive, version: '' });
      if (answer.statusCode !== 200) throw failure(`read ${mounted.file}`, { text: await readAll(answer) });
      let received = Buffer.alloc(0);
      for await (const chunk of answer as AsyncIterable<Buffer>) {
        received = Buffer.concat([received, chunk]);
        if (received.length > maxBytes) break;
      }
      return received;
    });
  }

  #unpack(ctx: Ctx, host: EngineHost, directory: string, entries: Buffer): Promise<void> {
    return this.#whileMounted(ctx, { host, file: directory, inside: INSIDE }, async (limited, archive) => {
      const request = { method: 'PUT', path: archive, version: '' };
      const answer = await this.#client.stream(limited, host, request, Readable.from([entries]));
      const text = await readAll(answer);
      if (answer.statusCode !== 200) throw failure(`write to ${directory}`, { text });
    });
  }

  /** @param action gets the path of the API at which the engine copies the file */
  #whileMounted<T>(
    ctx: Ctx,
    { host, file, inside }: Mounted,
    action: (ctx: Ctx, archive: string) => Promise<T>,
  ): Promise<T> {
    const client = this.#client;
    const container = `/containers/${this.#helper}`;
    return this.#locks.run('', ctx.signal, async () => {
      // The helper is also removed if the caller has gone.
      const lasting = withDeadline({ ...ctx, signal: new AbortController().signal }, HELPER_MS);
      const remove = () => client.ask(lasting, host, { method: 'DELETE', path: container, version: '' });
      const create = () => client.ask(lasting, host, creationOf(this.#helper, [bind(file, inside)]));
      let created = await create();
      if (created.status === 409) created = await remove().then(create);
      if (created.status !== 201) throw failure(`open ${file}`, created);
      try {
        return await action(lasting, `${container}/archive?path=${encodeURIComponent(inside)}`);
      } finally {
        await remove();
      }
    });
  }
}

function failure(what: string, { text }: Pick<HttpAnswer, 'text'>): AppError {
  return new AppError('conflict', `cannot ${what}: ${asText(asObject(parseJson(text))['message'])}`);
}
