/** Files of a host, reached through its Docker engine: the plugin itself only sees /var/lib and /run. */
import path from 'node:path';
import { Readable } from 'node:stream';
import { text as readAll } from 'node:stream/consumers';
import type { EngineHost } from '../cluster/engines/engines.js';
import { type Ctx, withDeadline } from '../context.js';
import { AppError } from '../errors.js';
import type { HttpAnswer } from '../lib/http-call.js';
import { asObject, asText, parseJson } from '../lib/json.js';
import { KeyedMutex } from '../lib/keyed-mutex.js';
import { readTar, type TarFile, type TarLink, writeTar } from '../lib/tar.js';
import type { EngineClient } from './engine-client.js';

/** `file` is all that exists and is no directory, also a socket or a device. `unknown`: the engine does not tell. */
export type PathKind = 'directory' | 'file' | 'missing' | 'unknown';

/** A name that no directory contains. */
const NEVER = 'openebs-no-such-file';
/** Where the helper container has the path. */
const INSIDE = '/mounted';
const MAX_ARCHIVE_BYTES = 2 ** 20;
const HELPER_MS = 60_000;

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
  readonly #turns = new KeyedMutex();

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
   * A small file of this host, or the files below a small directory.
   * @throws if it is missing or too large
   */
  read(ctx: Ctx, file: string): Promise<readonly TarFile[]> {
    return this.#whileMounted(ctx, file, async (limited, archive) => {
      const answer = await this.#client.stream(limited, this.#client.own(), { path: archive, version: '' });
      if (answer.statusCode !== 200) throw failure(`read ${file}`, { text: await readAll(answer) });
      let received = Buffer.alloc(0);
      for await (const chunk of answer as AsyncIterable<Buffer>) {
        received = Buffer.concat([received, chunk]);
        if (received.length > MAX_ARCHIVE_BYTES)
          throw new AppError('invalid_argument', `cannot read ${file}: it is larger than 1 MiB`);
      }
      return readTar(received);
    });
  }

  /** Adds or replaces entries below a directory of this host. */
  write(ctx: Ctx, directory: string, entries: readonly (TarFile | TarLink)[]): Promise<void> {
    return this.#whileMounted(ctx, directory, async (limited, archive) => {
      const request = { method: 'PUT', path: archive, version: '' };
      const body = Readable.from([writeTar(entries)]);
      const answer = await this.#client.stream(limited, this.#client.own(), request, body);
      const text = await readAll(answer);
      if (answer.statusCode !== 200) throw failure(`write to ${directory}`, { text });
    });
  }

  /** @param action gets the path of the API at which the engine copies the file */
  #whileMounted<T>(ctx: Ctx, file: string, action: (ctx: Ctx, archive: string) => Promise<T>): Promise<T> {
    const [client, own] = [this.#client, this.#client.own()];
    const container = `/containers/${this.#helper}`;
    return this.#turns.run('', ctx.signal, async () => {
      // The helper is also removed if the caller has gone.
      const lasting = withDeadline({ ...ctx, signal: new AbortController().signal }, HELPER_MS);
      const remove = () => client.ask(lasting, own, { method: 'DELETE', path: container, version: '' });
      const create = () => client.ask(lasting, own, creationOf(this.#helper, [bind(file, INSIDE)]));
      let created = await create();
      if (created.status === 409) created = await remove().then(create);
      if (created.status !== 201) throw failure(`open ${file}`, created);
      try {
        return await action(lasting, `${container}/archive?path=${INSIDE}`);
      } finally {
        await remove();
      }
    });
  }
}

function failure(what: string, { text }: Pick<HttpAnswer, 'text'>): AppError {
  return new AppError('unavailable', `cannot ${what}: ${asText(asObject(parseJson(text))['message'])}`);
}
