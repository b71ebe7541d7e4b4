/**
 * A plugin in a folder, in the format of a registry: `manifest.json` and the files that it refers to, named
 * after their checksums. plugin/release/pack.sh creates the folder.
 */
import { createReadStream } from 'node:fs';
import { readFile, stat } from 'node:fs/promises';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { createHash, randomBytes } from 'node:crypto';
import path from 'node:path';
import { serveOnLoopback } from '../loopback-server.js';
import { exitCodes, Failure } from '../command.js';

/** The plugin of a release. */
export interface Archive {
  readonly folder: string;
  /** The content of `manifest.json`. */
  readonly manifest: Buffer;
  /** The names of all settings of the plugin. */
  readonly settings: readonly string[];
  /** The checksums of the layers of its root file system. */
  readonly layers: readonly string[];
}

interface Manifest {
  readonly mediaType: string;
  readonly config: { readonly digest: string };
}

interface PluginConfig {
  readonly env: readonly { readonly name: string }[];
  readonly rootfs: { readonly diff_ids: readonly string[] };
}

/**
 * Reads the description of the plugin in a folder.
 * @throws Failure if the folder contains no plugin
 */
export async function readArchive(folder: string): Promise<Archive> {
  try {
    const manifest = await readFile(path.join(folder, 'manifest.json'));
    const { config } = JSON.parse(manifest.toString()) as Manifest;
    const { env, rootfs } = JSON.parse(await readFile(fileOf(folder, config.digest), 'utf8')) as PluginConfig;
    return { folder, manifest, settings: env.map(({ name }) => name), layers: rootfs.diff_ids };
  } catch (reason) {
    const text = `${folder} contains no complete plugin (${(reason as Error).message}): unpack the release archive again`;
    throw new Failure(exitCodes.failed, text, { cause: reason });
  }
}

function fileOf(folder: string, digest: string): string {
  return path.join(folder, path.basename(digest).replace(':', '-'));
}

const TAG = 'release';

/**
 * Serves this plugin from a registry while `act` runs, because Docker can replace a plugin that is in use
 * only from a registry. The registry listens on loopback, where Docker requires no TLS. Protocol: OCI
 * distribution specification, pull. The name of the repository contains a secret, so that other users of the
 * host cannot keep the registry busy.
 * @param act gets the argument for `docker plugin install`
 */
export async function whileServed(
  { folder, manifest }: Archive,
  act: (reference: string) => Promise<unknown>,
): Promise<void> {
  const digest = `sha256:${createHash('sha256').update(manifest).digest('hex')}`;
  const { mediaType } = JSON.parse(manifest.toString()) as Manifest;
  const answer = (request: IncomingMessage, response: ServerResponse, hasSecret: boolean) => {
    const [, kind, name = ''] =
      /^\/v2\/\w+\/openebs\/(manifests|blobs)\/([\w.:-]+)$/.exec(request.url ?? '') ?? [];
    const send = (type: string, length: number, id: string) =>
      response.writeHead(200, {
        'content-type': type,
        'content-length': length,
        'docker-content-digest': id,
      });
    if (request.url === '/v2/') response.writeHead(200).end('{}');
    else if (!hasSecret) response.writeHead(404).end();
    else if (kind === 'manifests' && [TAG, digest].includes(name)) {
      send(mediaType, manifest.length, digest).end(request.method === 'HEAD' ? undefined : manifest);
    } else if (kind === 'blobs') {
      const file = fileOf(folder, name);
      stat(file).then(
        ({ size }) => {
          send('application/octet-stream', size, name);
          if (request.method === 'HEAD') response.end();
          else
            createReadStream(file)
              .on('error', () => response.destroy())
              .pipe(response);
        },
        () => response.writeHead(404).end(),
      );
    } else response.writeHead(404).end();
  };
  // Docker allows only lower case in the name of a repository.
  const secret = randomBytes(16).toString('hex');
  const server = await serveOnLoopback({ port: 0, secret, secretPattern: /^[A-Z]+ \/v2\/(\w+)\//, answer });
  try {
    await act(`127.0.0.1:${String(server.port)}/${secret}/openebs:${TAG}`);
  } finally {
    server.close();
  }
}
