/**
 * The project `shop` with the volumes `db` and `mail` and their snapshots, on a host where nothing runs by
 * itself. A test calls one decision. The ID of a volume is its first name.
 */
import type { VolumeRecord } from '../../../../src/cluster/state/records.js';
import { onlyNamed, type Snapshot } from '../../../../src/dataplane/pools/snapshots.js';
import { OwnEvents } from '../../../../src/docker/own-events.js';
import type { ProjectDeps } from '../../../../src/services/projects/deps.js';
import type { Manifest } from '../../../../src/services/projects/model/manifest.js';
import type { SavedVolume } from '../../../../src/services/projects/model/definition.js';
import type { ProjectState } from '../../../../src/services/projects/model/state.js';
import { stub } from '../../../support/stub.js';
import { asEngine, MemoryEngine } from '../../memory-engine.js';
import { noPathMounts } from '../../path-mounter.js';
import { ctx } from '../../volume-host.js';

const MIB = 2 ** 20;

export const namesOf = (all: readonly { readonly name: string }[] = []): string =>
  all.map(({ name }) => name).join(' ');

export class BareProject {
  readonly engine = new MemoryEngine();
  manifests: Manifest[] = [];
  state = stub<ProjectState>({});
  /** The volumes that exist -> their snapshots. */
  readonly parts = new Map<string, Snapshot[]>([
    ['db', []],
    ['mail', []],
  ]);
  /** Volume -> the host that has it mounted. This host is `one`. */
  readonly usedBy = new Map<string, string>();
  readonly deps: ProjectDeps;

  constructor() {
    const { engine, parts } = this;
    engine.images.set('app', {});
    engine.statusOf = (id) => ({ id });
    for (const name of parts.keys()) engine.volumes.set(name, { Name: name, Driver: 'openebs' });
    const volumes = () =>
      [...parts.keys()].map((id) => stub<VolumeRecord>({ name: id, id, status: 'ready' }));
    const volume = (name: string) => volumes().find((one) => one.name === name) ?? null;
    const find = (name: string) => this.manifests.find((one) => one.name === name) ?? null;
    this.deps = stub<ProjectDeps>({
      pathMounts: noPathMounts(),
      node: 'one',
      engine: asEngine(engine),
      events: new OwnEvents(),
      definitions: stub<ProjectDeps['definitions']>({
        capture: () => Promise.resolve(null),
        rejectIfCopy: () => Promise.resolve(),
      }),
      liveness: stub<ProjectDeps['liveness']>({ unavailableMs: (node) => (node === 'lost' ? 60_000 : 0) }),
      records: stub<ProjectDeps['records']>({
        complete: true,
        trash: stub<ProjectDeps['records']['trash']>({ all: () => [], get: () => null }),
        volumes,
        volumesById: () => new Map(volumes().map((one) => [one.id, one])),
        volume,
        readableVolume: volume,
        fetch: (_ctx, name) => Promise.resolve(volume(name)),
        fetchRecord: (_ctx, name) => Promise.resolve(volume(name)),
        usedBy: ({ id }) => this.usedBy.get(id),
        nodeName: (node) => node,
      }),
      snapshots: stub<ProjectDeps['snapshots']>({
        list: (_ctx, name, only) => Promise.resolve(onlyNamed(parts.get(name)!, only)),
        remove: (_ctx, name, snapshot) => {
          this.removePart(name, snapshot);
          return Promise.resolve();
        },
      }),
      store: stub<ProjectDeps['store']>({
        findState: () => Promise.resolve(this.state),
        findDefinition: () => Promise.resolve(null),
        list: () => Promise.resolve({ manifests: this.manifests, damaged: [] }),
        find: (_project, name) => Promise.resolve(find(name)),
        get: (_project, name) => Promise.resolve(find(name)!),
        save: (saved) => {
          this.change(saved.name, saved);
          return Promise.resolve();
        },
        delete: (_project, name) => {
          this.manifests = this.manifests.filter((one) => one.name !== name);
          return Promise.resolve();
        },
      }),
    });
  }

  /**
   * Takes one scheduled snapshot a day, long ago, and names them 1, 2 and so on.
   * @param days for each day, the MiB of each volume that the project has then
   */
  take(...days: Record<string, number>[]): void {
    for (const sizes of days) {
      const day = this.manifests.length + 1;
      const name = String(day);
      for (const [volume, mib] of Object.entries(sizes))
        this.parts.get(volume)!.push(stub<Snapshot>({ name, project: 'shop', allocatedBytes: mib * MIB }));
      const manifest = stub<Manifest>({
        project: 'shop',
        name,
        createdAt: new Date(Date.UTC(2020, 2, day)).toISOString(),
        kind: 'schedule',
        periods: ['daily'],
        state: 'complete',
        volumes: Object.keys(sizes).map((id) => stub<SavedVolume>({ id, name: id, isMounted: true })),
        networks: [],
        containers: [],
        deployment: stub<Manifest['deployment']>({ images: [] }),
      });
      this.manifests.push(manifest);
    }
  }

  change(snapshot: string, fields: Partial<Manifest>): void {
    this.manifests = this.manifests.map((one) => (one.name === snapshot ? { ...one, ...fields } : one));
  }

  changePart(volume: string, snapshot: string, fields: Partial<Snapshot>): void {
    const changed = this.parts
      .get(volume)!
      .map((one) => (one.name === snapshot ? { ...one, ...fields } : one));
    this.parts.set(volume, changed);
  }

  removePart(volume: string, snapshot: string): void {
    const others = this.parts.get(volume)!.filter(({ name }) => name !== snapshot);
    this.parts.set(volume, others);
  }

  /** Creates a container of a project with these volumes, and starts it. */
  async addContainer(name: string, project: string, ...volumes: string[]): Promise<void> {
    const Labels = { 'com.docker.compose.project': project };
    const HostConfig = { Binds: volumes.map((volume) => `${volume}:/${volume}`) };
    await this.engine.create(ctx, 'containers', name, { Image: 'app', Labels, HostConfig });
    await this.engine.startContainer(ctx, name);
  }
}
