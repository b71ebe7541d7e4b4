/** Lets the code for projects reach the engines and files of the other hosts. */
import { dirname } from 'node:path';
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import type { Link } from '../../../cluster/link/link.js';
import type { EngineHost } from '../../../cluster/engines/engines.js';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { HostFiles, type PathKind } from '../../../docker/host-files.js';
import type { ImageCopy, ProjectHosts, ProjectSearch } from './project-hosts.js';
import type { ApiProxy } from '../../../cluster/docker-api/api-proxy.js';
import { copyImage } from '../../../cluster/docker-api/image-copy.js';
import { findMembers } from '../../../cluster/docker-api/project-members.js';
import type { DockerClient } from '../../../docker/client.js';
import type { UserArchives } from '../../../dataplane/user-files/disk.js';
import { plain } from '../../../lib/text.js';
import type { RealPaths } from '../agreed-paths.js';
import { fileRoute } from './routes.js';

export interface TunnelDeps {
  readonly proxy: ApiProxy;
  readonly disk: UserArchives;
  readonly link: Link;
}

/** Implements `ProjectHosts` with the tunnels to the engines. Each plugin packs and writes its own files. */
export class TunneledProjectHosts implements ProjectHosts {
  readonly #ctx: Ctx;
  readonly #deps: TunnelDeps;

  constructor(ctx: Ctx, deps: TunnelDeps) {
    this.#ctx = ctx;
    this.#deps = deps;
  }

  async search(ctx: Ctx, project: string): Promise<ProjectSearch> {
    const prompt = await findMembers(ctx, this.#deps.proxy, project, false);
    const isOpen = prompt.found.length === 0 && prompt.missing.length > 0;
    const { found, missing } = isOpen ? await findMembers(ctx, this.#deps.proxy, project, true) : prompt;
    return { nodes: found.map(({ host }) => host.node), failures: missing.map(({ reason }) => reason) };
  }

  engineOf(node: string): DockerClient {
    return this.#deps.proxy.engineOf(this.#ctx, this.#hostOf(node));
  }

  copyImage(ctx: Ctx, { id, node, onBytes }: ImageCopy): Promise<string> {
    const copy = { image: id, from: this.#deps.proxy.own(), to: this.#hostOf(node) };
    return copyImage(ctx, this.#deps.proxy, copy, onBytes);
  }

  kindOf(ctx: Ctx, node: string, path: string): Promise<PathKind> {
    return this.#filesOf(this.#hostOf(node)).kindOf(ctx, path);
  }

  async copyPath(ctx: Ctx, node: string, path: string, checked: RealPaths): Promise<void> {
    const { archive, realPath } = await this.#deps.disk.packWithPath(ctx, path);
    if (realPath !== checked[path])
      throw new AppError(
        'conflict',
        `cannot copy ${path}: since the check of the move, it leads to ${plain(realPath)}`,
      );
    if (archive === null)
      throw new AppError('invalid_argument', `cannot copy ${path}: it is larger than 1 MiB`);
    await this.copyParents(ctx, node, path);
    await this.#send(ctx, node, path, archive);
  }

  /** The owners and modes of its directories may be all that guards a password file. */
  async copyParents(ctx: Ctx, node: string, path: string): Promise<void> {
    const missing: string[] = [];
    for (let one = dirname(path); (await this.kindOf(ctx, node, one)) === 'missing'; one = dirname(one))
      missing.unshift(one);
    for (const one of missing) await this.#send(ctx, node, one, await this.#deps.disk.packEmpty(ctx, one));
  }

  async #send(ctx: Ctx, node: string, input: string, archive: Buffer): Promise<void> {
    await text(await this.#deps.link.stream(ctx, node, fileRoute, { input, body: Readable.from([archive]) }));
  }

  #filesOf(host: EngineHost): HostFiles {
    return new HostFiles(this.#deps.proxy.engineOf(this.#ctx, host), 'openebs-files');
  }

  #hostOf(node: string): EngineHost {
    const host = this.#deps.proxy.hosts().find((one) => one.node === node);
    if (host) return host;
    throw new AppError(
      'unavailable',
      'the other host has not reported its address: check "docker openebs host ls"',
    );
  }
}
