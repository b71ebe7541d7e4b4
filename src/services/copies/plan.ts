/** Decides which services a copy has, and with which mounts. It changes nothing. */
import type { Ctx } from '../../context.js';
import type { Tree } from '../../dataplane/user-files/trees.js';
import { mountsOf, type SpecMount } from '../../docker/container-spec.js';
import type { SavedContainer } from '../../docker/saved-container.js';
import type { Image } from '../../docker/shapes.js';
import { readEntries } from '../../docker/tar.js';
import { AppError } from '../../errors.js';
import { few, plain } from '../../lib/text.js';
import { describePlace } from '../projects/front.js';
import type { CopyDeps } from './deps.js';
import { networkOwnerOf } from './isolation/confinement.js';
import { blockerOf } from './isolation/restrictions.js';
import { type Blocked, type CopyMount, type Site, StandIns } from './isolation/stand-ins.js';
import type { Origin } from './origin.js';

export interface CopyService {
  /** Stands for all containers of the service. */
  readonly container: SavedContainer;
  readonly count: number;
  readonly image: Image;
  readonly mounts: readonly CopyMount[];
}

/** What users must know about a copy. */
export interface CopyLimits {
  /** `why` follows "because". */
  readonly leftOut: readonly { readonly service: string; readonly why: string }[];
  /** What the original writes to, and the copy can only read. */
  readonly readOnly: readonly string[];
  /** What has data in the original, and none in the copy. */
  readonly empty: readonly string[];
}

/** It contains secrets. */
export interface CopyPlan extends CopyLimits {
  /** Each comes after those that it depends on. */
  readonly services: readonly CopyService[];
  /** By the name of a volume of the original: that of its clone. */
  readonly clones: ReadonlyMap<string, string>;
  readonly trees: readonly Tree[];
}

/** @throws `conflict` if the project has data that only `project protect` can make a part of a copy */
export async function planCopy(
  ctx: Ctx,
  deps: CopyDeps,
  origin: Origin,
  site: Site,
  without: readonly string[] = [],
): Promise<CopyPlan> {
  rejectUnprotected(origin);
  rejectUnknown(origin, without);
  const standIns = new StandIns(deps, origin, site);
  const isolable = origin.containers.filter(
    ({ service, spec }) => blockerOf(spec) === null && !without.includes(service),
  );
  const byDepth = isolable.flatMap(({ spec }) => mountsOf(spec)).toSorted(bySourceLength);
  for (const mount of byDepth) await standIns.of(ctx, mount);

  const services: CopyService[] = [];
  const leftOut = (origin.restoration?.leftOut ?? []).map(([service, why]) => ({ service, why }));
  for (const [service, containers] of Map.groupBy(origin.containers, (one) => one.service)) {
    const planned = without.includes(service)
      ? { blocker: '--without names it' }
      : await planService(ctx, deps, { containers, earlier: services, origin, standIns });
    if ('blocker' in planned) leftOut.push({ service: plain(service), why: plain(planned.blocker) });
    else services.push(planned);
  }
  const isMounted = (name: string) =>
    services.some(({ mounts }) => mounts.some((one) => one.source === name));
  return {
    services,
    clones: new Map([...standIns.clones].filter(([, clone]) => isMounted(clone))),
    trees: [...standIns.trees.values()],
    leftOut,
    readOnly: [...standIns.readOnly].map(plain),
    empty: [...standIns.emptied].map(plain),
  };
}

/** @throws `conflict` */
export function rejectUnprotected({ project, unprotected }: Origin): void {
  if (unprotected.length === 0) return;
  throw new AppError(
    'conflict',
    `a copy cannot get the data in ${plain(few(unprotected.map(describePlace)))}, because only openebs volumes have snapshots: run "docker openebs project protect ${project}" first`,
  );
}

/** With a typo, the service would run in the copy. */
function rejectUnknown({ containers, project }: Origin, without: readonly string[]): void {
  const services = [...new Set(containers.map(({ service }) => service))];
  const unknown = without.filter((name) => !services.includes(name));
  if (unknown.length === 0) return;
  throw new AppError(
    'invalid_argument',
    plain(`project ${project} has no service ${few(unknown)}: --without takes ${few(services, 20)}`),
  );
}

function bySourceLength(one: SpecMount, other: SpecMount): number {
  return one.source.length - other.source.length;
}

interface ServiceFacts {
  readonly containers: readonly SavedContainer[];
  readonly earlier: readonly CopyService[];
  readonly origin: Origin;
  readonly standIns: StandIns;
}

async function planService(
  ctx: Ctx,
  { engine }: CopyDeps,
  { containers, earlier, origin, standIns }: ServiceFacts,
): Promise<CopyService | Blocked> {
  const container = containers.find(({ wasRunning }) => wasRunning) ?? containers[0];
  if (container === undefined) return { blocker: 'it has no container' };
  const blocker = blockerOf(container.spec);
  if (blocker !== null) return { blocker };
  const others = earlier.map((one) => one.container);
  if (networkOwnerOf(container, others) === undefined)
    return { blocker: 'it uses the network of a container that is not in the copy' };
  const { digest, id, reference } = container.image;
  const image = await engine.inspect(ctx, 'images', id);
  if (image === null) return { blocker: `this host lacks its image: docker pull ${digest ?? reference}` };

  const mounts: CopyMount[] = [];
  // An explicit mount replaces the stand-in of a disk inside of another mount.
  for (const mount of allMountsOf(container, origin.containers).toSorted(byTargetLength)) {
    const found = await standIns.of(ctx, mount);
    if ('blocker' in found) return found;
    mounts.push(...found);
  }
  for (const { base64, path } of container.copiedFiles)
    mounts.push(
      standIns.ofCopiedFile(container.service, path, await readEntries(Buffer.from(base64, 'base64'))),
    );
  const byTarget = new Map(mounts.map((mount) => [mount.target, mount]));
  return { container, count: containers.length, image, mounts: [...byTarget.values()] };
}

function byTargetLength(one: SpecMount, other: SpecMount): number {
  return one.target.length - other.target.length;
}

/** Includes those of `volumes_from`. */
export function allMountsOf({ spec }: SavedContainer, all: readonly SavedContainer[]): SpecMount[] {
  const borrowed = (spec.HostConfig?.VolumesFrom ?? []).flatMap((text) => {
    const [key = '', mode] = text.split(':');
    const lender = all.find(({ id, name }) => [id, name].includes(key));
    return mountsOf(lender?.spec ?? {}).map((one) => ({
      ...one,
      isReadOnly: one.isReadOnly || mode === 'ro',
    }));
  });
  return [...borrowed, ...mountsOf(spec)];
}
