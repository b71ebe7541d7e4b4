/** Two hosts in memory that report and verify backups. Host one stores the volume `db`. */
import { join } from 'node:path';
import type { SavedFile } from '../../../../src/dataplane/user-files/shapes.js';
import type { ContainerSpec } from '../../../../src/docker/shapes.js';
import type { AdminRoute } from '../../../../src/admin/route.js';
import type { JobFile } from '../../../../src/dataplane/jobs/jobs.js';
import { mountsOf } from '../../../../src/docker/container-spec.js';
import type { SavedContainer } from '../../../../src/docker/saved-container.js';
import { projectBackupRoutes } from '../../../../src/services/backups/admin-routes.js';
import { Copies } from '../../../../src/services/copies/copies.js';
import type { CopyDeps } from '../../../../src/services/copies/deps.js';
import { CopyStore } from '../../../../src/services/copies/record.js';
import { FakeDisk } from '../../user-disk.js';
import { allowCopies } from '../copies/copy-plugins.js';
import type { BackupDeps } from '../../../../src/services/backups/deps.js';
import { AllowedRepositories } from '../../../../src/services/backups/restic/allowed-repositories.js';
import type { Deployment } from '../../../../src/services/projects/model/deployment.js';
import type { Project } from '../../../../src/services/projects/model/project.js';
import { stub } from '../../../support/stub.js';
import {
  type Backup,
  PROJECT_FILE,
  type ProjectDescription,
  type SavedPlace,
  VOLUME_FILE,
} from '../../../../src/services/backups/format.js';
import { backupCloneKind } from '../../../../src/services/backups/projects/clones.js';
import { digestOf, planClone } from '../../../../src/services/backups/projects/clone-plan.js';
import { Rehearsals } from '../../../../src/services/backups/projects/rehearsal.js';
import { ProjectSummaries } from '../../../../src/services/backups/projects/summaries.js';
import { Notifications } from '../../../../src/cluster/notifications/notifications.js';
import {
  type VerificationRequest,
  Verifications,
} from '../../../../src/services/backups/watch/verification.js';
import { backupFindings } from '../../../../src/services/backups/findings.js';
import type { Ctx } from '../../../../src/context.js';
import type { OperationKind } from '../../../../src/operations/operation.js';
import type { BuiltSnapshots } from '../../../../src/services/snapshots/build.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { type OperationRecord, records } from '../../../../src/cluster/state/records.js';
import { updateVolume } from '../../../../src/volumes/requests/update.js';
import { fakeRepositories, fakeRepository, FakeRestic } from './restic.js';
import { type Node, NODES, type PluginParts } from '../snapshots/snapshot-cluster.js';
import { DISK_BYTES } from '../../pool.js';
import { UndoCluster } from '../snapshots/undo-cluster.js';
import { ctx, type Extensions } from '../../volume-host.js';
import { volumeExtension } from '../../../../src/services/backups/volume-extension.js';
import { clusterExtension } from '../../../../src/services/backups/cluster-extension.js';
import { LostBackups } from '../../../../src/services/backups/watch/lost-backups.js';
import { Reports } from '../../../../src/services/backups/watch/reports.js';
import { ProofSchedules } from '../../../../src/services/backups/watch/proof-schedules.js';
import type { PathChange } from '../../../../src/services/projects/model/state.js';
import { asEngine } from '../../memory-engine.js';
import { projectsOf } from '../projects/projects.js';

/** By the name of a service. */
export type Specs = Readonly<Record<string, ContainerSpec>>;

/** What a project has besides its containers and the volume `db`. */
export interface ProjectParts {
  readonly files?: SavedFile[];
  readonly places?: readonly SavedPlace[];
}

export function placeOf(
  kind: SavedPlace['kind'],
  source: string,
  more: Partial<SavedPlace> = {},
): SavedPlace {
  return { kind, source, key: source, mounts: [], isLeftOut: false, stopsForBackup: false, ...more };
}

function configurationWith(files: SavedFile[]): Deployment {
  return {
    source: { directory: '', files: [], envFiles: [] },
    files,
    services: null,
    volumes: ['db'],
    images: [],
  };
}

interface BackupWatch {
  readonly reports: Reports;
  readonly verifications: Verifications;
  readonly schedules: ProofSchedules;
  readonly lostBackups: LostBackups;
}

export class WatchCluster extends UndoCluster {
  readonly restic = new FakeRestic();
  readonly repositories = [fakeRepository()];
  readonly notifications = new Notifications(this.memory);
  /** As with CLUSTER_API=on, unless a test replaces it. */
  allowed = new AllowedRepositories('/missing', true);
  /** What Compose has copied into each container that is defined from now on. */
  copiedFiles: SavedContainer['copiedFiles'] = [];
  /** That of host one. */
  readonly disk = new FakeDisk();
  setSysctl: CopyDeps['setSysctl'] = () => Promise.resolve();
  #project: Project | null = null;
  readonly #watches = new Map<string, BackupWatch>();
  #rehearsals: Rehearsals | undefined;
  #deps: BackupDeps | undefined;

  /** Starts both hosts, and creates `db` with these options. */
  static async withVolume(options: Record<string, string> = {}): Promise<WatchCluster> {
    const cluster = await new WatchCluster().openWith();
    for (const node of NODES) await cluster.#reportPool(node);
    await cluster.create('one', 'db', 'data', options);
    return cluster;
  }

  watch(node: Node): BackupWatch {
    return this.#watches.get(node)!;
  }

  /** Gives host one the project `shop`. Its services have these specs, and the volume `db`. */
  defineProject(
    specs: Specs,
    { files = [], places = [] }: ProjectParts = {},
    changedPaths?: PathChange[],
  ): void {
    const deployment = { ...configurationWith(files), images: [] };
    this.#project = {
      definition: {
        project: 'shop',
        containers: this.#containersOf(specs),
        networks: [],
        volumes: [],
        deployment,
      },
      state: { id: 'shop', lineage: 'shop', databases: {}, changedPaths },
      places: [placeOf('volume', 'db'), ...places],
      scans: new Map(),
    };
  }

  /** Puts a backup of such a project into the repository, with one for each place that names it. */
  async backUpProject(specs: Specs, { files = [], places = [] }: ProjectParts = {}): Promise<void> {
    const { id: lineage } = (await this.read('db'))!;
    const run = `run-${String(this.restic.stored.length)}`;
    const save = (type: Backup['type'], name: string, saved: JobFile[] = []) =>
      this.restic.backup(ctx, fakeRepository(), {
        identity: { lineage, run, kind: 'manual', project: 'shop', type, name },
        files: saved,
      });
    const description: ProjectDescription = {
      schema: 1,
      name: 'shop',
      host: 'one',
      configuration: configurationWith(files),
      images: [],
      volumes: ['db'],
      objects: { containers: this.#containersOf(specs), networks: [], volumes: [] },
      places: [placeOf('volume', 'db'), ...places],
    };
    await save('volume', 'db');
    for (const { backup } of places) if (backup !== undefined) await save('directory', backup);
    await save('project', 'shop', [{ path: PROJECT_FILE, content: JSON.stringify(description) }]);
  }

  /** Begins the rehearsal of `shop` on host one, as its schedule does. */
  beginRehearsal(): Promise<OperationRecord> {
    return this.on('one', () => this.#rehearsals!.begin(ctx, { project: 'shop' }));
  }

  /** Begins the restore of the last backup of `shop` as for a copy. */
  beginClone(): Promise<OperationRecord> {
    return this.on('one', async () => {
      const deps = this.#deps!;
      const choice = { project: 'shop', ids: [] };
      const plan = await planClone(ctx, deps, { ...choice, repository: fakeRepository(), own: null });
      const entries = plan.restored.map(({ name }) => name);
      const parameters = {
        choice,
        digest: digestOf(plan),
        entries,
        copy: 'copy',
        pool: 'default',
      };
      return deps.operations.begin(ctx, backupCloneKind(deps), {
        subject: 'old',
        volumes: [],
        node: 'one',
        parameters,
      });
    });
  }

  /** Answers a request of the command for a rehearsal on host one. */
  callRehearsals(path: string, input: unknown): Promise<unknown> {
    const routes: readonly AdminRoute[] = projectBackupRoutes(ctx, stub({}), this.#rehearsals!);
    const route = routes.find((one) => one.path === path)!;
    return this.on('one', () => Promise.resolve(route.handle(route.input.parse(input))));
  }

  /** Puts a backup of a volume into the repository, and reports it. */
  async backUp(name = 'db', content = 'data'): Promise<Backup> {
    const volume = (await this.read(name))!;
    const options = { size: '2G', fs: 'xfs', provision: 'thick', backup: 'daily:7', snapshots: 'hourly:2' };
    this.restic.directories.set('/source', { '/file': content });
    const made = await this.restic.backup(ctx, fakeRepository(), {
      identity: { type: 'volume', name, lineage: volume.id, run: 'run', kind: 'manual' },
      dataDirectory: '/source',
      files: [{ path: VOLUME_FILE, content: JSON.stringify({ schema: 1, name, options, labels: {} }) }],
    });
    const backup = { id: made.id, repository: 'main', at: made.time };
    await this.on('one', () => this.watch('one').reports.backedUp(ctx, name, [{ volume, backup }]));
    return made;
  }

  /** Reports that a backup of a volume has failed. */
  async failBackup(reason: string, name = 'db', project?: string): Promise<void> {
    const run = { subject: name, volumes: [(await this.read(name))!], reason, project };
    await this.on('one', () => this.watch('one').reports.backupFailed(ctx, run));
  }

  /** Begins a verification of `db` from the host that does not store it. */
  beginVerification(request: Partial<VerificationRequest> = {}): Promise<OperationRecord> {
    const whole = { volume: 'db', readsAll: false, ...request };
    return this.on('two', () => this.watch('two').verifications.begin(ctx, whole));
  }

  async verify(request: Partial<VerificationRequest> = {}): Promise<OperationRecord> {
    return this.ended(await this.beginVerification(request));
  }

  async update(options: Record<string, string>): Promise<void> {
    await this.on('one', ({ deps }) => updateVolume(ctx, deps, 'db', options));
  }

  /** Returns what `status` says about backups on the host that does not store `db`. */
  async findings(): Promise<string[]> {
    await this.on('two', ({ deps }) => deps.records.fetch(ctx, 'db'));
    const volumes = this.plugin('two').service.inspectAll();
    const found = backupFindings(volumes);
    return Array.from(found, ({ object, what }) => `${object}: ${what}`);
  }

  /** Returns the names of all volumes in shared state. */
  async volumeNames(): Promise<string[]> {
    const { entries } = await this.memory.range(ctx, keys.volumes);
    return records.volume.decodeAll(entries).map(({ name }) => name);
  }

  protected override extensions(): Extensions[] {
    return [...super.extensions(), { volumes: volumeExtension, cluster: clusterExtension }];
  }

  protected override kindsOf(life: Ctx, parts: PluginParts, built: BuiltSnapshots): OperationKind[] {
    const kinds = super.kindsOf(life, parts, built);
    const { populator } = this.undo(parts.node === 'one' ? 'one' : 'two');
    const repositories = fakeRepositories(this.repositories);
    const { notifications, restic } = this;
    const reports = new Reports({ ...parts, notifications });
    const engine = this.engines[parts.node as Node];
    const disk = parts.node === 'one' ? this.disk : new FakeDisk();
    const jobs = allowCopies(disk, engine, stub({ run: () => Promise.resolve({ code: 0, errors: [] }) }));
    const kindOf = disk.kindOf.bind(disk);
    disk.kindOf = (caller, file) =>
      restic.stored.some(({ backup }) => file.endsWith(`/snapshots/${backup.id}`))
        ? Promise.resolve('file')
        : kindOf(caller, file);
    const copies = new Copies(
      life,
      stub<CopyDeps>({
        ...parts,
        jobs,
        engine: asEngine(engine),
        userDisk: stub(disk),
        projects: stub({ known: () => [], findState: () => Promise.resolve(null) }),
        store: new CopyStore(join(this.hosts[parts.node as Node].directory, 'copies')),
        setSysctl: (name, value) => this.setSysctl(name, value),
        settleMs: 0,
      }),
    );
    const deps = stub<BackupDeps>({
      ...parts,
      copies,
      jobs,
      populator,
      repositories,
      restic,
      reports,
      engine: asEngine(engine),
      allowed: stub({
        rejectForHostFiles: (host, repository) => this.allowed.rejectForHostFiles(host, repository),
        isAllowed: (url) => this.allowed.isAllowed(url),
      }),
      userDisk: stub(disk),
      projects: projectsOf(
        { ...parts, engine: asEngine(engine) },
        {
          store: stub({ findState: () => Promise.resolve(null) }),
          tracker: stub({ inspect: () => Promise.resolve(this.#project), protectedProjects: () => [] }),
        },
      ),
      summaries: new ProjectSummaries({
        node: parts.node,
        ownState: this.memory,
        cache: parts.records.cache,
      }),
    });
    const rehearsals = new Rehearsals(deps);
    const verifications = new Verifications(deps);
    const watch = {
      reports,
      verifications,
      schedules: new ProofSchedules(deps, verifications, rehearsals),
      lostBackups: new LostBackups(deps, restic),
    };
    if (parts.node === 'one') [this.#rehearsals, this.#deps] = [rehearsals, deps];
    this.#watches.set(parts.node, watch);
    return [...kinds, watch.verifications.kind, rehearsals.kind, backupCloneKind(deps)];
  }

  /** Host one has the image of each: `sha256:5`, unless its spec names another one. */
  #containersOf(specs: Specs): SavedContainer[] {
    return Object.entries(specs).map(([name, spec]) => {
      const image = { reference: 'shop:1', id: spec.Image ?? 'sha256:5' };
      this.engines.one.images.set(image.id, {});
      const mountedImages = mountsOf(spec)
        .filter(({ type }) => type === 'image')
        .map(({ source }) => ({ reference: source, id: `sha256:${source}` }));
      return {
        id: name,
        name,
        service: name,
        image,
        mountedImages,
        wasRunning: true,
        spec,
        copiedFiles: this.copiedFiles,
      };
    });
  }

  async #reportPool(node: Node): Promise<void> {
    const { key, value } = (await this.memory.get(ctx, keys.node(node)))!;
    const pools = { default: { sizeBytes: DISK_BYTES, freeBytes: DISK_BYTES } };
    const changed = records.node.encode({ ...records.node.decode(key, value), pools });
    await this.memory.transact(ctx, { if: [], then: [{ put: key, value: changed }] });
  }
}
