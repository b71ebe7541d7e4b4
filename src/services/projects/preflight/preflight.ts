/**
 * The one answer to "can this project run on that host?", for moves, standbys and restores. The project's
 * host reads the needs, and the other host checks them. Neither calls another host, or changes a project.
 */
import type { Ctx } from '../../../context.js';
import { usedContainersOf } from '../../../docker/container-spec.js';
import { AppError } from '../../../errors.js';
import { sharedPoolsOf } from '../../../volumes/records/volume.js';
import { UntrustedLinkError } from '../../../dataplane/user-files/open-path.js';
import type { Core } from '../../core.js';
import type { ProjectObjects } from '../model/definition.js';
import { hasMembers } from '../../../docker/compose-objects.js';
import type { Packer } from '../sending/packer.js';
import { type Blocker, blocker, type PreflightResult } from './result.js';
import { checkArchitecture, checkFeatures, checkNames } from './engine.js';
import { type Needs, needsOf } from './needs.js';
import { checkNetwork } from './networks.js';
import { checkPaths, NVIDIA_DEVICE, type PathNeed, withContent } from './paths.js';
import { checkPorts } from './ports.js';

/** What the host of a project finds out about it. */
export interface ProjectNeeds {
  readonly needs: Needs;
  /** Path -> the tar archive of each mount of the type `small`. */
  readonly archives: ReadonlyMap<string, Buffer>;
  /** Why it can run on no other host. */
  readonly problems: readonly string[];
}

export class Preflight {
  readonly #core: Core;
  readonly #networkChecks: ((networks: readonly string[]) => readonly string[])[] = [];

  constructor(core: Core) {
    this.#core = core;
  }

  /** Adds a check of the networks that a project joins. */
  include(findBlockers: (networks: readonly string[]) => readonly string[]): void {
    this.#networkChecks.push(findBlockers);
  }

  /**
   * Finds what a project of this host needs of another one.
   * @param composeFiles their archives, by path; null for one that is too large
   */
  async readNeeds(
    ctx: Ctx,
    packer: Packer,
    objects: ProjectObjects,
    composeFiles: ReadonlyMap<string, Buffer | null>,
  ): Promise<ProjectNeeds> {
    const { engine, records } = this.#core;
    const declared = needsOf(packer.name, objects);
    const { archives, paths, problems } = await this.#readPaths(ctx, packer, declared.paths);
    for (const [path, archive] of composeFiles)
      if (!paths.some((one) => one.path === path))
        paths.push(await withContent({ path, type: 'compose', isFile: true }, archive));
    problems.push(...findOutsideContainers(objects));
    const images: Needs['images'] = [];
    for (const [id, reference] of new Map(
      objects.containers.map(({ image }) => [image.id, image.reference]),
    )) {
      const image = await engine.inspect(ctx, 'images', id);
      if (image) images.push({ reference, architecture: image.Architecture });
      else problems.push(`its image ${reference} was removed or replaced: create its containers again`);
    }
    const volumes = declared.volumes.filter(({ origin }) => origin === null);
    const cephPools = sharedPoolsOf(volumes.flatMap(({ name }) => records.volume(name) ?? []));
    const swarmManagers = await this.#swarmManagers(ctx, declared);
    return { needs: { ...declared, cephPools, images, paths, swarmManagers }, archives, problems };
  }

  /** Compares this host with the needs of a project. */
  async check(ctx: Ctx, needs: Needs): Promise<PreflightResult> {
    const { engine } = this.#core;
    if (await hasMembers(ctx, this.#core.engine, needs.project)) {
      const text = `has a project ${needs.project} too, and a host can have only one of that name: choose another host, or remove that project's containers there, which deletes their logs and their files outside of volumes`;
      return { blockers: [blocker('project_exists', text)], absentPaths: [], differentPaths: [] };
    }
    const blockers = [
      ...(await checkNames(ctx, this.#core, needs)),
      ...(await checkArchitecture(ctx, engine, needs)),
      ...(await checkFeatures(ctx, engine, needs)),
      ...(await checkPorts(ctx, needs.ports)),
      ...(await this.#checkCeph(ctx, needs)),
    ];
    for (const network of needs.networks) blockers.push(...(await checkNetwork(ctx, engine, needs, network)));
    const networks = needs.networks.map(({ name }) => name);
    for (const text of this.#networkChecks.flatMap((find) => find(networks)))
      blockers.push(blocker('network', text));
    const paths = await checkPaths(ctx, this.#core, needs);
    return { ...paths, blockers: [...blockers, ...paths.blockers] };
  }

  async #readPaths(ctx: Ctx, packer: Packer, declared: readonly PathNeed[]) {
    const archives = new Map<string, Buffer>();
    const paths: PathNeed[] = [];
    const problems: string[] = [];
    for (const { path, type } of declared) {
      const kind = await this.#core.userDisk.kindOf(ctx, path);
      // The graphics card is of another make.
      if (path === NVIDIA_DEVICE && kind === 'missing') continue;
      const need = { path, type, isFile: kind === 'file' };
      if (type === 'system' && kind === 'missing') paths.push({ ...need, type: 'unplugged' });
      else if (type !== 'small') paths.push(need);
      else if (kind === 'missing') paths.push({ ...need, type: 'deleted' });
      else
        try {
          const archive = await packer.pack(ctx, path);
          if (archive) archives.set(path, archive);
          paths.push(await withContent(need, archive));
        } catch (reason) {
          if (!(reason instanceof UntrustedLinkError)) throw reason;
          problems.push(`it mounts ${path}, but ${reason.message}`);
        }
    }
    return { archives, paths, problems };
  }

  /** Returns null if this host has left its Swarm, which says nothing about the other hosts. */
  async #swarmManagers(ctx: Ctx, { networks }: Needs): Promise<readonly string[] | null> {
    if (!networks.some(({ driver }) => driver === 'overlay')) return [];
    const managers = (await this.#core.engine.info(ctx)).swarm?.managers ?? [];
    return managers.length === 0 ? null : managers;
  }

  /** Installs the Ceph client if this host lacks it. */
  async #checkCeph(ctx: Ctx, { cephPools }: Needs): Promise<Blocker[]> {
    if (cephPools.length === 0) return [];
    try {
      await this.#core.engine.cephImage.prepare(ctx);
    } catch (reason) {
      return [blocker('ceph', `cannot use Ceph: ${AppError.from(reason).message}`)];
    }
    const blockers: Blocker[] = [];
    for (const pool of cephPools)
      if (!(await this.#core.cephPools.isReachable(ctx, pool)))
        blockers.push(
          blocker('pool_unreachable', `cannot use pool ${pool}: run "docker openebs status" there`),
        );
    return blockers;
  }
}

function findOutsideContainers({ containers }: ProjectObjects): string[] {
  const isMember = (key: string) => containers.some(({ id, name }) => [id, name, `/${name}`].includes(key));
  return containers.flatMap(({ name, spec }) =>
    usedContainersOf(spec)
      .filter((key) => !isMember(key))
      .map(
        (key) =>
          `${name} uses the container ${key}, which would stay behind: put both into one Compose project`,
      ),
  );
}
