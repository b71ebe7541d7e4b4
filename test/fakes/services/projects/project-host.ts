/**
 * A host in memory with the project `shop`. The operations and records are real; the data of a volume is a
 * text.
 */
import { createHash } from 'node:crypto';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { z } from 'zod';
import { definitionFormat } from '../../../../src/services/projects/model/definition.js';
import { onlyNamed, type Snapshot } from '../../../../src/dataplane/pools/snapshots.js';
import { AppError } from '../../../../src/errors.js';
import { labelsOf, PROJECT_LABEL } from '../../../../src/docker/container-labels.js';
import type { OperationKind } from '../../../../src/operations/operation.js';
import type { ProjectDeps } from '../../../../src/services/projects/deps.js';
import { FakeDisk } from '../../user-disk.js';
import { createTracking, type Tracking } from './tracking.js';
import { clusterExtension } from '../../../../src/services/projects/hosts/records.js';
import type { Deployment } from '../../../../src/services/projects/model/deployment.js';
import { ProjectService } from '../../../../src/services/projects/snapshots/project-service.js';
import { HASH_LABEL } from '../../../../src/docker/saved-container.js';
import type { OperationRecord } from '../../../../src/cluster/state/records.js';
import type { VolumeDeps } from '../../../../src/volumes/deps.js';
import { ShortageError } from '../../../../src/volumes/space/snapshot-space.js';
import { stub } from '../../../support/stub.js';
import { asEngine } from '../../memory-engine.js';
import { type Report, ReportingEngine } from './reporting-engine.js';
import type { UrgentRequest, UrgentSnapshot } from '../../../../src/services/snapshots/snapshot-service.js';
import {
  createVolumeHost,
  ctx,
  type ProcessParts,
  type SharedCluster,
  type VolumeHost,
  type VolumeProcess,
} from '../../volume-host.js';
import type { OwnEvent } from '../../../../src/docker/own-events.js';
import { PREPARED } from '../../../../src/services/snapshots/rollbacks.js';

/** A service in the Compose file of `shop`. */
export interface FakeService {
  readonly image: string;
  readonly binds?: readonly string[];
  readonly networks?: readonly string[];
  readonly dependsOn?: string;
  readonly password?: string;
}
export type ComposeFile = Readonly<Record<string, FakeService>>;

const hashOf = (value: unknown) => createHash('sha256').update(JSON.stringify(value)).digest('hex');
const source = { directory: '/srv/shop', files: ['/srv/shop/compose.yaml'], envFiles: [] };

/** What the command would read from a file with these services. */
export function deploymentOf(file: ComposeFile): Deployment {
  const base64 = Buffer.from(JSON.stringify(file)).toString('base64');
  const path = source.files[0]!;
  const rights = { mode: 0o755, uid: 0, gid: 0 };
  return {
    source,
    files: [{ path, realPath: path, copy: { ...rights, base64, directory: rights } }],
    services: Object.entries(file).map(([name, service]) => {
      return {
        name,
        hash: hashOf(service),
        hasComparableHash: true,
        image: service.image,
        isDefault: true,
        copiedPaths: [],
      };
    }),
    volumes: [],
    images: [],
  };
}

const labelShape = z.object({
  name: z.string(),
  project: z.string(),
  from: z.string().optional(),
});

interface FakeSnapshot {
  readonly snapshot: Snapshot;
  readonly content: string;
}

export class ProjectHost {
  readonly host: VolumeHost;
  readonly engine = new ReportingEngine();
  readonly disk = new FakeDisk();
  tracking = stub<Tracking>({});
  /** By the name of the volume. */
  contents = new Map<string, string>();
  snapshots = new Map<string, FakeSnapshot[]>();
  readonly directory: string;
  readonly events: OwnEvent[] = [];
  /** The size of the data in each volume. */
  usedBytes = 2 ** 30;
  /** How many snapshots of `data` fit into the pool. */
  room = Infinity;
  /** Volumes whose rollback has no room for a copy. */
  exchanges: readonly string[] = [];
  /** Runs where a rollback copies the data. */
  whileCopying: (signal: AbortSignal) => unknown = () => undefined;
  /** Runs in each operation on volumes before it changes them. */
  beforeVolumeWork: () => unknown = () => undefined;
  /** The urgent snapshots that are not disposed of. */
  readonly urgent = new Set<UrgentSnapshot>();
  /** How many have begun. */
  urgentCount = 0;
  /** Runs before an urgent snapshot holds the writers. */
  beforeHold: () => unknown = () => undefined;
  /** Runs before an urgent snapshot commits the capture of a volume. */
  beforeCommit: (volume: string) => unknown = () => undefined;
  process = stub<VolumeProcess>({});
  service = stub<ProjectService>({});
  /** Returns more kinds of operations for a new process. */
  moreKinds: (deps: ProjectDeps, volumes: VolumeDeps) => OperationKind[] = () => [];
  #life = ctx;

  constructor(cluster?: SharedCluster) {
    this.host = createVolumeHost('auto', cluster);
    this.host.engine = this.engine;
    this.host.extensions = [{ cluster: clusterExtension }];
    this.directory = join(this.host.directory, 'projects');
  }

  /** Starts a process of the plugin. */
  async start(): Promise<void> {
    this.host.changed = { trashKeepMs: 3_600_000, targetAddress: '0.0.0.0' };
    this.host.users = (volume) => this.engine.usersOf(volume);
    this.host.kinds = (deps, parts) => {
      const kind = this.#volumeKind();
      this.engine.statusOf = (name) => ({ id: deps.records.volume(name)?.id });
      const projectDeps = this.#depsOf(deps, parts, kind);
      this.#life = parts.life;
      this.service = new ProjectService(parts.life, projectDeps);
      return [kind, ...this.service.kinds, ...this.moreKinds(projectDeps, deps)];
    };
    this.process = await this.host.start();
  }

  /** Passes an event to the listeners of the service. The engine does that only in updated-shop.ts. */
  report(report: Report): void {
    const event = { ...report, scope: 'local', timeNano: String(BigInt(Date.now()) * 1_000_000n) };
    void this.process.call(() => {
      if (!this.#life.signal.aborted)
        for (const part of [this.service.updates, this.service.problems])
          part.onEvent({ kind: 'event', event });
      return Promise.resolve();
    });
  }

  /** Does what the runtime does just before the program of a container begins. */
  beginProcess(id: string): void {
    const task = join(this.host.directory, 'run/containerd/io.containerd.runtime.v2.task/moby', id);
    mkdirSync(task, { recursive: true });
    writeFileSync(join(task, 'init.pid'), '1');
  }

  /** Gives a reference to a new image, as `docker pull` does. Returns its ID. */
  pull(reference: string, version: string): string {
    const id = `sha256:${hashOf([reference, version])}`;
    this.engine.images.set(id, {});
    this.engine.tags.set(reference, id);
    return id;
  }

  async createVolume(name: string, content: string): Promise<void> {
    await this.process.service.create(ctx, name, {});
    await this.engine.create(ctx, 'volumes', name, {
      Driver: 'openebs',
      Labels: { [PROJECT_LABEL]: 'shop' },
    });
    this.contents.set(name, content);
  }

  /** Does what `docker compose up --remove-orphans` does. Returns the containers that it has created. */
  async up(file: ComposeFile): Promise<string[]> {
    const { containers, tags } = this.engine;
    const created: string[] = [];
    for (const name of containers.keys()) if (!(name.replace('shop-', '') in file)) containers.delete(name);
    for (const [service, definition] of Object.entries(file)) {
      const name = `shop-${service}`;
      const old = containers.get(name);
      const isCurrent = labelsOf(old?.spec)[HASH_LABEL] === hashOf(definition);
      if (!isCurrent || old?.imageId !== tags.get(definition.image)) {
        containers.delete(name);
        await this.#createContainer(service, definition);
        created.push(name);
      }
      await this.engine.startContainer(ctx, name);
    }
    return created;
  }

  /** Does what `docker compose down -v` does. In the trash, the data is kept under the ID of its volume. */
  async downWithVolumes(): Promise<void> {
    for (const objects of [this.engine.containers, this.engine.networks]) objects.clear();
    for (const name of await this.engine.labeledVolumes(ctx, 'shop')) await this.removeVolume(name);
  }

  /** Does what `docker volume rm` does. Returns the ID of the volume. */
  async removeVolume(name: string): Promise<string> {
    const { id } = this.service.deps.records.volume(name)!;
    await this.process.service.remove(ctx, name);
    this.engine.volumes.delete(name);
    this.#moveData(name, id);
    return id;
  }

  /** Does what `docker openebs volume restore` does. */
  async restoreVolume(id: string, name: string): Promise<void> {
    await this.process.trashService.restore(ctx, id, name);
    this.#moveData(id, name);
  }

  #moveData(from: string, to: string): void {
    const [content, snapshots = []] = [this.contents.get(from), this.snapshots.get(from)];
    if (content === undefined) return;
    this.contents.set(to, content).delete(from);
    this.snapshots.set(to, snapshots).delete(from);
  }

  /** Waits until no operation runs, and returns the last one of a project. */
  async settled(): Promise<OperationRecord | undefined> {
    const operations = this.process.operations;
    for (;;) {
      const all = await operations.list(ctx);
      const running = all.find(({ state }) => state === 'running');
      if (!running) return all.findLast(({ subject }) => subject === 'shop');
      await operations.awaitEnd(ctx, running.id);
    }
  }

  async #createContainer(service: string, definition: FakeService): Promise<void> {
    const { image, binds = [], networks = ['shop_default'], dependsOn, password = '' } = definition;
    for (const network of networks.filter((one) => !this.engine.networks.has(one)))
      await this.engine.create(ctx, 'networks', network, { Labels: { [PROJECT_LABEL]: 'shop' } });
    await this.engine.create(ctx, 'containers', `shop-${service}`, {
      Image: image,
      Env: [`PASSWORD=${password}`],
      Labels: {
        [PROJECT_LABEL]: 'shop',
        [HASH_LABEL]: hashOf(definition),
        'com.docker.compose.service': service,
        'com.docker.compose.depends_on': dependsOn === undefined ? '' : `${dependsOn}:service_started:false`,
        'com.docker.compose.project.working_dir': source.directory,
        'com.docker.compose.project.config_files': source.files.join(','),
      },
      HostConfig: { Binds: binds, NetworkMode: networks[0], RestartPolicy: { Name: 'always' } },
      NetworkingConfig: {
        EndpointsConfig: Object.fromEntries(networks.map((one) => [one, { Aliases: [service] }])),
      },
    });
  }

  #takeUrgent({ name, onHeld, project, volumes }: UrgentRequest): UrgentSnapshot {
    const hold = async () => {
      await this.beforeHold();
      onHeld();
      return new Map(volumes.map((volume) => [volume.name, this.contents.get(volume.name)!]));
    };
    const captures = hold();
    const urgent: UrgentSnapshot = {
      released: Promise.allSettled([captures]).then(() => undefined),
      giveUp: () => undefined,
      commit: async () => {
        for (const [volume, content] of await captures) {
          await this.beforeCommit(volume);
          if (!this.urgent.has(urgent))
            throw new AppError('conflict', 'its snapshot was discarded too early');
          const others = (this.snapshots.get(volume) ?? []).filter((one) => one.snapshot.name !== name);
          const snapshot = stub<Snapshot>({
            name,
            project,
            kind: 'project',
            allocatedBytes: 2 ** 30,
            dataBytes: this.usedBytes,
          });
          this.snapshots.set(volume, [...others, { snapshot, content }]);
        }
      },
      [Symbol.asyncDispose]: () => Promise.resolve(void this.urgent.delete(urgent)),
    };
    this.urgent.add(urgent);
    this.urgentCount += 1;
    return urgent;
  }

  /** Takes a snapshot of all its volumes, or with `from` rolls them back. */
  #volumeKind(): OperationKind<z.infer<typeof labelShape>> {
    return {
      name: 'work',
      parameters: labelShape,
      steps: [
        {
          name: 'copying',
          run: async ({ signal }, { parameters: { from } }) => {
            if (from !== undefined) await this.whileCopying(signal);
          },
        },
        {
          name: PREPARED,
          run: async (caller, operation) => {
            const { id, volumes, parameters } = operation;
            const { name, project, from } = parameters;
            await operation.awaitParent(caller);
            await this.beforeVolumeWork();
            for (const { name: volume } of volumes) {
              const all = this.snapshots.get(volume) ?? [];
              if (all.some(({ snapshot }) => snapshot.operation === id)) continue;
              if (all.some(({ snapshot }) => snapshot.name === name))
                throw new AppError('conflict', 'name is taken');
              if (from !== undefined && this.engine.usersOf(volume).length > 0)
                throw new AppError('in_use', 'in use');
              const kind = from === undefined ? 'project' : 'rollback';
              const exchangedWith =
                from !== undefined && this.exchanges.includes(volume)
                  ? { name: from, fileSystemBytes: 0 }
                  : undefined;
              const snapshot = stub<Snapshot>({
                name,
                project,
                kind,
                operation: id,
                exchangedWith,
                allocatedBytes: 2 ** 30,
                dataBytes: this.usedBytes,
              });
              const others = all.filter((one) => one.snapshot.name !== exchangedWith?.name);
              this.snapshots.set(volume, [...others, { snapshot, content: this.contents.get(volume)! }]);
              const older = all.find((one) => one.snapshot.name === from);
              if (older) this.contents.set(volume, older.content);
            }
          },
        },
      ],
    };
  }

  #depsOf(
    { liveness, node, paths, records }: VolumeDeps,
    { operations, pathMounts, service }: ProcessParts,
    kind: OperationKind<z.infer<typeof labelShape>>,
  ): ProjectDeps {
    const all = (volume: string) => this.snapshots.get(volume) ?? [];
    const { disk, engine } = this;
    this.tracking = createTracking(ctx, {
      node,
      records,
      engine,
      disk,
      pathMounts,
      state: this.host.memory,
      directory: this.host.directory,
    });
    return stub<ProjectDeps>({
      ...this.tracking,
      node,
      liveness,
      // A pin needs a copy of a program that only the plugin's image has.
      paths: {
        ...paths,
        view: (file) => (file.endsWith('/openebs-mounter') ? process.execPath : paths.view(file)),
      },
      records,
      operations,
      pathMounts,
      events: stub({
        note: (event) => {
          this.events.push(event);
          this.report(event);
        },
      }),
      engine: asEngine(this.engine),
      userDisk: stub(disk),
      snapshots: stub({
        estimate: () => Promise.resolve({ isInstant: true, copyBytes: 0, holdMs: 1 }),
        takeUrgent: (_ctx, request) => this.#takeUrgent(request),
        checkSpace: () =>
          all('data').length < this.room
            ? Promise.resolve()
            : Promise.reject(new ShortageError('no room', 'default', 2 ** 30)),
        begin: (caller, { subject, volumes, name = '', project = '', parent }) =>
          operations.begin(caller, kind, { subject, volumes, node, parameters: { name, project }, parent }),
        list(_ctx, volume, only) {
          const listed = all(volume).map(({ snapshot }) => snapshot);
          return Promise.resolve(onlyNamed(listed, only));
        },
        remove: (_ctx, volume, name) => {
          this.snapshots.set(
            volume,
            all(volume).filter(({ snapshot }) => snapshot.name !== name),
          );
          return Promise.resolve();
        },
      }),
      rollbacks: stub({
        begin: (caller, { subject, volumes, snapshot: from, keepAs: name = '', project = '', parent }) =>
          operations.begin(caller, kind, {
            subject,
            volumes,
            node,
            parameters: { name, project, from },
            parent,
          }),
      }),
      restoreVolume: (id, name) => this.restoreVolume(id, name),
      volumes: stub({
        mount: service.mount.bind(service),
        unmount: service.unmount.bind(service),
        rename: async (caller, volume, newName) => {
          await this.process.service.rename(caller, volume, newName);
          this.#moveData(volume.name, newName);
          this.engine.isGone = (name) => records.volume(name) === null;
        },
      }),
    });
  }
}

function deepFreeze<Value>(value: Value): Value {
  if (typeof value === 'object' && value !== null) Object.values(Object.freeze(value)).forEach(deepFreeze);
  return value;
}

// The store gives one parsed definition to all its readers, so a test must fail if one of them changes it.
const decodeDefinition = definitionFormat.decodeOrNull.bind(definitionFormat);
definitionFormat.decodeOrNull = (text) => deepFreeze(decodeDefinition(text));
