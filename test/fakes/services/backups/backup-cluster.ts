/**
 * Two hosts in memory that make backups into one repository. The containers of `UndoCluster` can have labels
 * and a project.
 */
import type { BackupResult, NewBackup } from '../../../../src/services/backups/making/backup-service.js';
import { type Making, startMaking } from '../../../../src/services/backups/making/build.js';
import type { BackupDeps } from '../../../../src/services/backups/deps.js';
import { SavedFiles } from '../../../../src/services/backups/making/saved-files.js';
import { Integrity } from '../../../../src/services/backups/repositories/integrity.js';
import { AllowedRepositories } from '../../../../src/services/backups/restic/allowed-repositories.js';
import type { BackupRequest, Repository } from '../../../../src/services/backups/restic/restic.js';
import { Notifications } from '../../../../src/cluster/notifications/notifications.js';
import { Reports } from '../../../../src/services/backups/watch/reports.js';
import type { Ctx } from '../../../../src/context.js';
import type { ComposeSource } from '../../../../src/docker/compose-source.js';
import { labelsOf, PROJECT_LABEL } from '../../../../src/docker/container-labels.js';
import type { JsonObject } from '../../../../src/lib/json.js';
import { KeyedMutex } from '../../../../src/lib/keyed-mutex.js';
import type { OperationKind } from '../../../../src/operations/operation.js';
import { createProjectExtension } from '../../../../src/services/backups/projects/extension.js';
import { ProjectSummaries } from '../../../../src/services/backups/projects/summaries.js';
import { clusterExtension as ofProjects } from '../../../../src/services/projects/hosts/records.js';
import type { Scan } from '../../../../src/services/projects/places/scan.js';
import { FakeDisk } from '../../user-disk.js';
import { createTracking, type Tracking } from '../projects/tracking.js';
import type { BuiltSnapshots } from '../../../../src/services/snapshots/build.js';
import type { OperationRecord } from '../../../../src/cluster/state/records.js';
import type { Config } from '../../../../src/config/config.js';
import type { DockerClient } from '../../../../src/docker/client.js';

import { type Collection, parseInspection, parseList } from '../../../../src/docker/shapes.js';

import { stub } from '../../../support/stub.js';
import { fakeRepositories, fakeRepository, FakeRestic } from './restic.js';
import type { Node, PluginParts } from '../snapshots/snapshot-cluster.js';
import { UndoCluster } from '../snapshots/undo-cluster.js';
import { ctx, type Extensions } from '../../volume-host.js';
import { volumeExtension } from '../../../../src/services/backups/volume-extension.js';
import { clusterExtension } from '../../../../src/services/backups/cluster-extension.js';
import { asEngine } from '../../memory-engine.js';
import { projectsOf } from '../projects/projects.js';

type Labels = Record<string, string>;

export class BackupCluster extends UndoCluster {
  readonly restic = new FakeRestic();
  readonly repositories: Repository[] = [fakeRepository()];
  /** By the name of a container. All have the same image. */
  readonly labels = new Map<string, Labels>();
  /** Replaces fields in the inspection of each volume. */
  volumeFields: JsonObject = {};
  /** Adds fields to the state of each container. */
  containerState: JsonObject = {};
  readonly imageLabels: Labels = {};
  hasImage = true;
  /** The files of both hosts. */
  readonly disk = new FakeDisk();
  readonly unreadable = this.disk.unreadable;
  readonly files = this.disk.files;
  /** What a scan finds in a path that is no file in `files`. */
  readonly scans = new Map<string, Partial<Scan> | null>();
  /** The paths in which the last scan was to count no holes. */
  excludedFromScan: readonly string[] = [];
  /** By host. */
  readonly trackings = new Map<string, Tracking>();
  /** The setting CLUSTER_API. */
  sharesEngine = false;
  /** What the runs have reported, such as `ok db` and `failed db: REASON`. */
  readonly reported: string[] = [];
  /** The same for each removal of old backups: null, or why it has failed. */
  readonly retentions: (string | null)[] = [];
  /** What the labels of the containers say about the files of their project. */
  source: ComposeSource = { directory: '/srv/shop', files: ['/srv/shop/compose.yml'], envFiles: [] };
  /** The paths of the host that each container mounts. `:ro` at the end makes one read-only. */
  readonly binds: string[] = [];
  /** The labels of each volume. */
  readonly volumeLabels: Labels = {};
  /** As with CLUSTER_API=on, unless a test replaces it. */
  allowed = new AllowedRepositories('/missing', true);
  /** By host. */
  readonly integrities = new Map<string, Integrity>();
  readonly #making = new Map<string, Making>();

  static override start(): Promise<BackupCluster> {
    return new BackupCluster().openWith();
  }

  making(node: Node): Making {
    return this.#making.get(node)!;
  }

  /** Begins a backup on host two. */
  begin(name: string, more: Partial<NewBackup> = {}): Promise<OperationRecord> {
    return this.on('two', () => this.making('two').service.begin(ctx, { type: 'volume', name, ...more }));
  }

  /** Makes a backup, which must succeed. */
  async backUp(name: string, more: Partial<NewBackup> = {}): Promise<BackupResult> {
    const { error, id, state } = await this.ended(await this.begin(name, more));
    if (state !== 'succeeded') throw new Error(error);
    return this.on('two', () => this.making('two').service.resultOf(ctx, id));
  }

  /** Returns `NAME: CONTENT` for each backup in the repository. */
  contents(): string[] {
    return this.restic.stored.map(({ backup, data }) => `${backup.name}: ${data['/content'] ?? backup.type}`);
  }

  protected override extensions(): Extensions[] {
    return [
      ...super.extensions(),
      { cluster: ofProjects },
      { volumes: volumeExtension, cluster: clusterExtension },
    ];
  }

  protected override kindsOf(life: Ctx, parts: PluginParts, built: BuiltSnapshots): OperationKind[] {
    const kinds = super.kindsOf(life, parts, built);
    const { node } = parts;
    const { records } = parts;
    const engine = this.#projectEngine(node);
    const tracking = createTracking(life, {
      node,
      records,
      engine,
      state: this.memory,
      disk: this.disk,
      directory: this.hosts[node as Node].directory,
      scanOf: (source, excluded) => {
        this.excludedFromScan = excluded;
        if (this.files.has(source)) return { type: 'file' };
        return this.scans.get(source) === null ? null : { ...this.scans.get(source) };
      },
    });
    this.trackings.set(node, tracking);
    const summaries = new ProjectSummaries({ node, ownState: this.memory, cache: records.cache });
    tracking.reports.extensions.push(
      createProjectExtension({ records, summaries, rejectUnlessAllowed: () => Promise.resolve() }),
    );
    const reports = this.#reports(parts);
    const repositories = fakeRepositories(this.repositories);
    const integrity = new Integrity({ restic: this.restic, repositories, reports });
    this.integrities.set(node, integrity);
    const making = startMaking(
      life,
      stub({
        ...parts,
        clusterId: 'cluster',
        savedFiles: new SavedFiles(),
        containerLocks: new KeyedMutex(),
        state: this.memory,
        restic: stub<BackupDeps['restic']>({
          list: (caller, repository) => this.restic.list(caller, repository),
          backup: (caller, repository, request) =>
            this.restic.backup(caller, repository, this.#mount(request)),
          backupTogether: (caller, repository, request) =>
            this.restic.backupTogether(caller, repository, request),
          forget: (caller, repository, ids) => this.restic.forget(caller, repository, ids),
          invalidate: (caller, repository, id) => this.restic.invalidate(caller, repository, id),
          readFile: (caller, repository, request) => this.restic.readFile(caller, repository, request),
          awaitUnlocked: (caller) => this.restic.awaitUnlocked(caller),
          prune: (caller) => this.restic.prune(caller),
        }),
        repositories,
        allowed: stub({
          rejectForHostFiles: (host, repository) => this.allowed.rejectForHostFiles(host, repository),
        }),
        reports,
        integrity,
        notifications: new Notifications(this.memory),
        snapshots: built.service,
        privateSnapshots: built.privateSnapshots,
        engine: asEngine(engine),
        userDisk: stub(this.disk),
        projects: projectsOf({ ...parts, engine: asEngine(engine) }, tracking),
        summaries,
        config: stub<Config>({ clusterApi: this.sharesEngine }),
        maxHoldMs: 30_000,
      }),
    );
    this.#making.set(node, making);
    return [...kinds, ...making.kinds];
  }

  #mount(request: BackupRequest): BackupRequest {
    const file = request.image?.file;
    if (file === undefined) return request;
    const copy = Object.values(this.hosts)
      .map(({ plane }) => plane.world.captures.get(file))
      .find(Boolean);
    this.restic.directories.set(file, { '/content': copy!.content ?? '' });
    return { ...request, dataDirectory: file };
  }

  #reports({ records }: PluginParts): Reports {
    const real = new Reports(
      stub({
        records,
        notifications: stub({ send: () => Promise.resolve() }),
        events: stub({ note: () => undefined }),
      }),
    );
    const note = (lines: readonly string[]) => Promise.resolve(void this.reported.push(...lines));
    return stub<Reports>({
      backedUp: async (caller, subject, backups) => {
        await real.backedUp(caller, subject, backups);
        await note(backups.map(({ volume }) => `ok ${volume.name}`));
      },
      repositoryChecked: real.repositoryChecked.bind(real),
      lossFound: real.lossFound.bind(real),
      dropsFound: real.dropsFound.bind(real),
      retentionEnded: (_ctx, _volumes, failure) => Promise.resolve(void this.retentions.push(failure)),
      backupFailed: async (caller, run) => {
        await real.backupFailed(caller, run);
        await note(run.volumes.map(({ name }) => `failed ${name}: ${run.reason}`));
      },
    });
  }

  #listed(node: string) {
    return Array.from(this.engines[node as Node].containers.keys(), (name) => ({
      id: name,
      name,
      image: 'app',
      volumes: [this.#volumeOf(node, name)],
      project: this.labels.get(name)?.[PROJECT_LABEL] ?? '',
    }));
  }

  #volumeOf(node: string, container: string): string {
    const [bind = ''] = this.engines[node as Node].containers.get(container)?.spec.HostConfig?.Binds ?? [];
    return bind.split(':')[0] ?? '';
  }

  #projectEngine(node: string): DockerClient {
    const engine = this.engines[node as Node];
    const inspect: DockerClient['inspect'] = async (_ctx, kind, key) => {
      const found = await this.#answer(node, kind, key);
      return found && parseInspection(kind, found);
    };
    return stub<DockerClient>({
      pathMounts: {
        at: (source) => engine.pathMounts.at(source),
        of: (volume) => engine.pathMounts.of(volume),
      },
      volumesOf: (container) => engine.volumesOf(container),
      runningUsers: (ctx, volumes) => engine.runningUsers(ctx, volumes),
      stopContainer: (ctx, id) => engine.stopContainer(ctx, id),
      userContainers: () => Promise.resolve(this.#listed(node)),
      list: (ctx, collection, { label } = {}) =>
        label === undefined
          ? engine.list(ctx, collection)
          : this.#labeled(node, collection, label[0]!).then((all) => parseList(collection, all)),
      runInContainer: (_ctx, { container, text, user }) => {
        this.actions.push(`${text} in ${container}${user && ` as ${user}`}`);
        return Promise.resolve(text === 'false' ? 1 : 0);
      },
      labeledVolumes: (_ctx, name) =>
        Promise.resolve(this.volumeLabels[PROJECT_LABEL] === name ? ['db'] : []),
      labeledContainers: (_ctx, name) =>
        Promise.resolve(this.#listed(node).flatMap(({ id, project }) => (project === name ? id : []))),
      inspect,
      readFile: (_ctx, container, file) => Promise.resolve(Buffer.from(`${file} of ${container}`)),
    });
  }

  /** Answers a list with the filter of a project. */
  async #labeled(node: string, kind: Collection, label: string): Promise<unknown> {
    const isOfProject = (project = '') => label === `${PROJECT_LABEL}=${project}`;
    if (kind === 'volumes') {
      const names = isOfProject(this.volumeLabels[PROJECT_LABEL]) ? ['db'] : [];
      const described = names.map(async (Name) => ({ Name, ...(await this.#answer(node, kind, Name)) }));
      return { Volumes: await Promise.all(described) };
    }
    const members = this.#listed(node).filter(({ project }) => isOfProject(project));
    return Promise.all(
      members.map(async ({ id, volumes }) => {
        const { Config, Image } = (await this.#answer(node, kind, id))!;
        const Mounts = volumes.map((Name) => ({ Type: 'volume', Name, Driver: 'openebs' }));
        return { Id: id, ImageID: Image, Labels: labelsOf(Config), Mounts };
      }),
    );
  }

  async #answer(node: string, kind: Collection, key: string): Promise<JsonObject | null> {
    if (kind === 'images' && !this.hasImage) return null;
    if (kind === 'images') return { Config: { Labels: this.imageLabels }, RepoDigests: ['app@sha256:1'] };
    if (kind === 'volumes')
      return {
        Driver: 'openebs',
        Labels: { host: node, ...this.volumeLabels },
        Status: { id: (await this.read(key))?.id },
        ...this.volumeFields,
      };
    const { directory, envFiles, files } = this.source;
    const ofCompose = {
      'com.docker.compose.service': key,
      'com.docker.compose.project.working_dir': directory,
      'com.docker.compose.project.config_files': files.join(','),
      'com.docker.compose.project.environment_file': envFiles.join(','),
    };
    const own = this.labels.get(key) ?? {};
    const Config = {
      Image: 'app',
      Labels: { ...this.imageLabels, ...(PROJECT_LABEL in own && ofCompose), ...own },
    };
    const container = this.engines[node as Node].containers.get(key);
    return {
      Id: container?.id ?? key,
      State: { Running: container?.isRunning, ...this.containerState },
      Name: key,
      Image: 'sha256:2',
      Config,
      HostConfig: {
        Binds: [
          `${this.#volumeOf(node, key)}:/data`,
          ...this.binds.map((file, index) => file.replace(/(:ro)?$/, `:/bound${String(index)}$1`)),
        ],
      },
      Mounts: [{ Name: this.#volumeOf(node, key) }],
    };
  }
}
