/** Lets the code for projects reach the engines and files of the other hosts. */
import type { EngineHost } from '../../../cluster/engines/engines.js';
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import type { PathKind } from '../../../docker/host-files.js';
import type { ImageCopy, ProjectHosts, ProjectSearch } from './project-hosts.js';
import type { ApiProxy } from '../../../cluster/docker-api/api-proxy.js';
import { HostFiles } from '../../../docker/host-files.js';
import { copyImage } from '../../../cluster/docker-api/image-copy.js';
import { findMembers } from '../../../cluster/docker-api/project-members.js';
import type { DockerClient } from '../../../docker/client.js';
import type { TarFile } from '../../../docker/tar.js';

/** Implements `ProjectHosts` with the tunnels to the engines. */
export class TunneledProjectHosts implements ProjectHosts {
  readonly #ctx: Ctx;
  readonly #proxy: ApiProxy;
  readonly #helper: string;

  constructor(ctx: Ctx, proxy: ApiProxy, node: string) {
    this.#ctx = ctx;
    this.#proxy = proxy;
    // Several hosts can use the files of one host at the same time.
    this.#helper = `openebs-files-${node.replaceAll(/[^\w.-]/g, '-')}`;
  }

  async search(ctx: Ctx, project: string): Promise<ProjectSearch> {
    const prompt = await findMembers(ctx, this.#proxy, project, false);
    const isOpen = prompt.found.length === 0 && prompt.missing.length > 0;
    const { found, missing } = isOpen ? await findMembers(ctx, this.#proxy, project, true) : prompt;
    return { nodes: found.map(({ host }) => host.node), failures: missing.map(({ reason }) => reason) };
  }

  engineOf(node: string): DockerClient {
    return this.#proxy.engineOf(this.#ctx, this.#hostOf(node));
  }

  copyImage(ctx: Ctx, { id, node, onBytes }: ImageCopy): Promise<string> {
    const copy = { image: id, from: this.#proxy.own(), to: this.#hostOf(node) };
    return copyImage(ctx, this.#proxy, copy, onBytes);
  }

  kindOf(ctx: Ctx, node: string, path: string): Promise<PathKind> {
    return this.#filesOf(this.#hostOf(node)).kindOf(ctx, path);
  }

  read(ctx: Ctx, node: string, path: string): Promise<readonly TarFile[] | null> {
    return this.#filesOf(this.#hostOf(node)).read(ctx, path).catch(nullIfTooLarge);
  }

  copyPath(ctx: Ctx, node: string, path: string): Promise<void> {
    return this.#filesOf().copy(ctx, path, this.#filesOf(this.#hostOf(node)));
  }

  pack(ctx: Ctx, path: string): Promise<Buffer | null> {
    return this.#filesOf().pack(ctx, path).catch(nullIfTooLarge);
  }

  packEmpty(ctx: Ctx, directory: string): Promise<Buffer> {
    return this.#filesOf().packEmpty(ctx, directory);
  }

  unpack(ctx: Ctx, path: string, archive: Buffer): Promise<void> {
    return this.#filesOf().unpack(ctx, path, archive);
  }

  #filesOf(host = this.#proxy.own()): HostFiles {
    return new HostFiles(this.#proxy.engineOf(this.#ctx, host), this.#helper);
  }

  #hostOf(node: string): EngineHost {
    const host = this.#proxy.hosts().find((one) => one.node === node);
    if (host) return host;
    throw new AppError(
      'unavailable',
      'the other host has not reported its address: check "docker openebs host ls"',
    );
  }
}

function nullIfTooLarge(reason: unknown): null {
  if (hasCode(reason, 'invalid_argument')) return null;
  throw reason;
}
