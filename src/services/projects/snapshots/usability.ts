/**
 * Finds out whether all that a project snapshot needs still exists. It changes nothing, and reads the records
 * from the cache.
 */
import { type Ctx, withDeadline } from '../../../context.js';
import type { Snapshot } from '../../../dataplane/pools/snapshots.js';
import {
  imagesUsedBy,
  observeNetwork,
  type SavedImage,
  type SavedNetwork,
  withKnownDigest,
} from '../../../docker/saved-container.js';
import { AppError } from '../../../errors.js';
import { unlessAborted } from '../../../lib/sleep.js';
import type { DeletedVolume } from '../../../volumes/records/trash-records.js';
import { isRestorable } from '../../../volumes/trash/deleted-volumes.js';
import type { ProjectDeps } from '../deps.js';
import { imagesOf, type SavedVolume } from '../model/definition.js';
import type { Manifest } from '../model/manifest.js';
import type { Usability } from '../project-requests.js';
import { isOwnNetwork } from '../../../docker/compose-objects.js';
import { nameOutOfTrash } from '../rollback/volume-names.js';
import { belongsToManifest, knownVolume } from './volume-operations.js';

/** What has become of one volume or network of a snapshot. */
type PartState =
  /** `reference` names its snapshot for `snapshot rollback`. */
  | { readonly is: 'ready'; readonly reference: string }
  | { readonly is: 'blocker' | 'warning' | 'unknown' | 'detail'; readonly text: string };

/** Checks the snapshots of one request. It asks about each image, network and volume once. */
export class UsabilityCheck {
  readonly #ctx: Ctx;
  readonly #limited: Ctx;
  readonly #deps: ProjectDeps;
  readonly #images = new Map<string, Promise<boolean>>();
  readonly #networks = new Map<string, Promise<PartState[]>>();
  readonly #snapshots = new Map<string, Promise<Snapshot[]>>();

  /** @param timeoutMs a volume whose snapshots are not listed within this time counts as unknown */
  constructor(ctx: Ctx, deps: ProjectDeps, timeoutMs?: number) {
    this.#ctx = ctx;
    this.#limited = timeoutMs === undefined ? ctx : withDeadline(ctx, timeoutMs);
    this.#deps = deps;
  }

  /** Rejects only if the engine does not answer. */
  async of(manifest: Manifest): Promise<Usability> {
    const own = manifest.volumes.filter(({ id }) => id !== null);
    const external = manifest.networks.filter((one) => !isOwnNetwork(manifest.project, one));
    const [volumes, networks, missing] = await Promise.all([
      Promise.all(own.map((volume) => this.#stateOf(manifest, volume))),
      Promise.all(external.map((network) => this.#checkNetwork(network))),
      this.#missingImages(manifest),
    ]);
    const textsOf = (is: PartState['is']) =>
      [...volumes, ...networks.flat()].flatMap((state) =>
        state.is === is && 'text' in state ? state.text : [],
      );
    const blockers = [...textsOf('blocker'), ...new Set(missing.map(describeRemovedImage))];
    const unknown = textsOf('unknown');
    // They say where the data is, which matters only if no rollback is possible.
    const details = blockers.length > 0 ? textsOf('detail') : [];
    return {
      usable: blockers.length > 0 ? 'no' : unknown.length > 0 ? 'unknown' : 'yes',
      blockers,
      warnings: [...textsOf('warning'), ...details, ...unknown],
      intactParts: volumes.flatMap((state) => (state.is === 'ready' ? state.reference : [])),
      pullable: [...new Set(missing.flatMap(({ digest }) => digest ?? []))],
    };
  }

  /**
   * Lists the snapshots of a volume.
   * @throws `unavailable` if its host is down
   */
  snapshotsOf(volume: string): Promise<Snapshot[]> {
    const answer =
      this.#snapshots.get(volume) ??
      unlessAborted(this.#deps.snapshots.list(this.#limited, volume), this.#limited.signal);
    this.#snapshots.set(volume, answer);
    return answer;
  }

  async #missingImages(manifest: Manifest): Promise<SavedImage[]> {
    const missing: SavedImage[] = [];
    for (const image of neededImages(manifest)) if (!(await this.#hasImage(image.id))) missing.push(image);
    return missing;
  }

  /** A Swarm that has lost its leader does not answer for its networks. */
  #checkNetwork({ id, name }: SavedNetwork): Promise<PartState[]> {
    const answer =
      this.#networks.get(id) ??
      observeNetwork(this.#limited, this.#deps, name, id).then(
        (found): PartState[] =>
          found.length > 0
            ? []
            : [{ is: 'blocker', text: `the external network ${name} no longer exists: create it again` }],
        (reason: unknown): PartState[] => [{ is: 'unknown', text: AppError.from(reason).message }],
      );
    this.#networks.set(id, answer);
    return answer;
  }

  async #stateOf(manifest: Manifest, volume: SavedVolume): Promise<PartState> {
    const record = knownVolume(this.#deps, volume);
    if (record === null) return stateOfRemoved(this.#ctx, this.#deps, manifest, volume);
    if (volume.lacksSnapshot)
      return {
        is: 'detail',
        text: `it has no snapshot of its volume ${volume.name}, whose data is in volume ${record.name}`,
      };
    const reference = `${record.name}@${manifest.name}`;
    try {
      const all = await this.snapshotsOf(record.name);
      if (all.some((snapshot) => belongsToManifest(manifest, snapshot)))
        return record.name === volume.name
          ? { is: 'ready', reference }
          : {
              is: 'detail',
              text: `its volume ${volume.name} is now called ${record.name}, so that data is in ${reference}`,
            };
      const isUsedUp = all.some(({ exchangedWith }) => exchangedWith?.name === manifest.name);
      const cause = isUsedUp
        ? 'is used up: a rollback without room for a copy has made it the live data'
        : 'was removed';
      return { is: 'blocker', text: `the snapshot ${reference} ${cause}` };
    } catch (reason) {
      return { is: 'unknown', text: `cannot check ${reference}: ${AppError.from(reason).message}` };
    }
  }

  #hasImage(id: string): Promise<boolean> {
    const answer = this.#images.get(id) ?? this.#deps.engine.inspect(this.#ctx, 'images', id).then(Boolean);
    this.#images.set(id, answer);
    return answer;
  }
}

/** Returns a saved volume if it can be restored from the trash. */
export function findDeletedVolume(deps: ProjectDeps, { id }: SavedVolume): DeletedVolume | undefined {
  const deleted = id === null ? null : deps.records.trash.get(id);
  return deleted && isRestorable(deps, deleted) ? deleted : undefined;
}

async function stateOfRemoved(
  ctx: Ctx,
  deps: ProjectDeps,
  manifest: Manifest,
  volume: SavedVolume,
): Promise<PartState> {
  const { records } = deps;
  const { id, isMounted, name } = volume;
  const deleted = findDeletedVolume(deps, volume);
  if (deleted) {
    const restore = `docker openebs volume restore ${deleted.volume.id} --as ${await nameOutOfTrash(ctx, deps, manifest, volume)}`;
    const text =
      `its volume ${name} is in the trash, and its data is lost when that expires, at ${deleted.deletion.expiresAt} or earlier: ` +
      `to keep it, run "${restore}"`;
    return { is: 'warning', text };
  }
  if (!records.complete || records.volumes().some((one) => one.id === id))
    return { is: 'unknown', text: `cannot check volume ${name} yet: try again in a moment` };
  const nameConflict = records.readableVolume(name) ? ` (the present volume ${name} is another one)` : '';
  const text = `its volume ${name} was removed, and is no longer in the trash${nameConflict}`;
  // Such as the volume of a service that the project had dropped before the snapshot.
  const isSpare = !isMounted && manifest.containers.length > 0;
  return isSpare ? { is: 'warning', text: `${text}: a rollback skips it` } : { is: 'blocker', text };
}

/** Without containers, the next `compose up` would run the newer image on the older data. */
function neededImages(manifest: Manifest): SavedImage[] {
  const { containers, deployment } = manifest;
  if (containers.length > 0)
    return containers.flatMap(imagesUsedBy).map((image) => withKnownDigest(image, deployment.images));
  const services = (deployment.services ?? []).filter(({ isDefault }) => isDefault);
  return imagesOf(manifest).filter(({ reference }) => services.some(({ image }) => image === reference));
}

function describeRemovedImage({ digest, id, reference }: SavedImage): string {
  const remedy =
    digest === undefined
      ? 'no registry is known to have it, so load that version again'
      : `a rollback on its host pulls it again, or run "docker pull ${digest}" there`;
  return `its image ${reference} with the ID ${id.replace('sha256:', '').slice(0, 12)} was removed: ${remedy}`;
}
