/** Lets the code for projects reach the engines and files of the other hosts. */
import type { EngineHost } from '../../../cluster/engines/engines.js';
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import type { PathKind } from '../../../docker/host-files.js';
import type { ImageCopy, ProjectHosts, ProjectSearch } from './project-hosts.js';
import type { EngineClient } from '../../../cluster/docker-api/engine-client.js';
import { HostFiles } from '../../../docker/host-files.js';
import { architectureOf, copyImage } from '../../../cluster/docker-api/image-copy.js';
import { findMembers } from '../../../cluster/docker-api/project-members.js';
import type { DockerClient } from '../../../docker/client.js';
import type { TarFile } from '../../../docker/tar.js';

/** Implements `ProjectHosts` with the tunnels to the engines. */
export class TunneledProjectHosts implements ProjectHosts {
  readonly #ctx: Ctx;
  readonly #client: EngineClient;
  readonly #files: HostFiles;

  constructor(ctx: Ctx, client: EngineClient, node: string) {
    this.#ctx = ctx;
    this.#client = client;
    // Several hosts can use the files of one host at the same time.
    this.#files = new HostFiles(client, `openebs-files-${node.replaceAll(/[^\w.-]/g, '-')}`);
  }

  async search(ctx: Ctx, project: string): Promise<ProjectSearch> {
    const prompt = await findMembers(ctx, this.#client, project, false);
    const isOpen = prompt.found.length === 0 && prompt.missing.length > 0;
    const { found, missing } = isOpen ? await findMembers(ctx, this.#client, project, true) : prompt;
    return { nodes: found.map(({ host }) => host.node), failures: missing.map(({ reason }) => reason) };
  }

  engineOf(node: string): DockerClient {
    return this.#client.engineOf(this.#ctx, this.#hostOf(node));
  }

  architectureOf(ctx: Ctx, node: string): Promise<string> {
    return architectureOf(ctx, this.#client, this.#hostOf(node)).catch(asUnavailable);
  }

  copyImage(ctx: Ctx, { id, node, onBytes }: ImageCopy): Promise<string> {
    const copy = { image: id, from: this.#client.own(), to: this.#hostOf(node) };
    return copyImage(ctx, this.#client, copy, onBytes);
  }

  kindOf(ctx: Ctx, node: string, path: string): Promise<PathKind> {
    return this.#files.kindOf(ctx, this.#hostOf(node), path).catch(asUnavailable);
  }

  read(ctx: Ctx, node: string, path: string): Promise<readonly TarFile[] | null> {
    return this.#files
      .read(ctx, path, this.#hostOf(node))
      .catch((reason: unknown) => (hasCode(reason, 'invalid_argument') ? null : asUnavailable(reason)));
  }

  copyPath(ctx: Ctx, node: string, path: string): Promise<void> {
    return this.#files.copy(ctx, path, this.#hostOf(node)).catch(asUnavailable);
  }

  pack(ctx: Ctx, path: string): Promise<Buffer | null> {
    return this.#files
      .pack(ctx, path)
      .catch((reason: unknown) => (hasCode(reason, 'invalid_argument') ? null : asUnavailable(reason)));
  }

  packEmpty(ctx: Ctx, directory: string): Promise<Buffer> {
    return this.#files.packEmpty(ctx, directory).catch(asUnavailable);
  }

  unpack(ctx: Ctx, path: string, archive: Buffer): Promise<void> {
    return this.#files.unpack(ctx, path, archive).catch(asUnavailable);
  }

  #hostOf(node: string): EngineHost {
    const host = this.#client.hosts().find((one) => one.node === node);
    if (host) return host;
    throw new AppError(
      'unavailable',
      'the other host has not reported its address: check "docker openebs node ls"',
    );
  }
}

/** A connection that breaks gives an error of the system, after which an operation must retry. */
function asUnavailable(reason: unknown): never {
  throw AppError.from(reason, 'unavailable');
}
