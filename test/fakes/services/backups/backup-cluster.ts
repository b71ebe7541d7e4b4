/**
 * Two hosts in memory that make backups into one repository. The containers of `UndoCluster` can have labels
 * and a project.
 */
import type { BackupResult, NewBackup } from '../../../../src/services/backups/making/backup-service.js';
import { type Making, startMaking } from '../../../../src/services/backups/making/build.js';
import type { MakingDeps } from '../../../../src/services/backups/making/deps.js';
import { Integrity } from '../../../../src/services/backups/repositories/integrity.js';
import { AllowedRepositories } from '../../../../src/services/backups/restic/allowed-repositories.js';
import type { BackupRequest, Repository } from '../../../../src/services/backups/restic/restic.js';
import type { BackupReports } from '../../../../src/services/backups/watch/backup-reports.js';
import { Notifications } from '../../../../src/cluster/notifications/notifications.js';
import { Reports } from '../../../../src/services/backups/watch/reports.js';
import type { Ctx } from '../../../../src/context.js';
import type { ComposeSource } from '../../../../src/docker/compose-source.js';
import { PROJECT_LABEL } from '../../../../src/docker/container-labels.js';
import type { JsonObject } from '../../../../src/lib/json.js';
import type { OperationKind } from '../../../../src/operations/operation.js';
import type { ProjectView } from '../../../../src/services/projects/project-requests.js';
import type { BuiltSnapshots } from '../../../../src/services/snapshots/build.js';
import type { OperationRecord } from '../../../../src/cluster/state/records.js';
import type { DockerClient } from '../../../../src/docker/client.js';
import type { RegularFile } from '../../../../src/docker/host-files.js';
import { type Collection, parseInspection } from '../../../../src/docker/shapes.js';
import type { TarEntry } from '../../../../src/docker/tar.js';
import { AppError } from '../../../../src/errors.js';
import { stub } from '../../../support/stub.js';
import { fakeRepositories, fakeRepository, FakeRestic } from './restic.js';
import type { Node, PluginParts } from '../snapshots/snapshot-cluster.js';
import { UndoCluster } from '../snapshots/undo-cluster.js';
import { ctx, type Extensions } from '../../volume-host.js';
import { volumeExtension } from '../../../../src/services/backups/volume-extension.js';
import { clusterExtension } from '../../../../src/services/backups/records.js';

type Labels = Record<string, string>;

export class BackupCluster extends UndoCluster {
  readonly restic = new FakeRestic();
  readonly repositories: Repository[] = [fakeRepository()];
  /** By the name of a container. All have the same image. */
  readonly labels = new Map<string, Labels>();
  /** Replaces fields in the inspection of each volume. */
  volumeFields: JsonObject = {};
  readonly imageLabels: Labels = {};
  hasImage = true;
  /** The paths in `files` that root may not read. */
  readonly unreadable = new Set<string>();
  /** The files of both hosts, by path. */
  readonly files = new Map<string, string>();
  /** What the runs have reported, such as `ok db` and `failed db: REASON`. */
  readonly reported: string[] = [];
  /** The same for each removal of old backups: null, or why it has failed. */
  readonly retentions: (string | null)[] = [];
  /** The texts of the notifications about failures. */
  readonly alarms: string[] = [];
  /** What the labels of the containers say about the files of their project. */
  source: ComposeSource = { directory: '/srv/shop', files: ['/srv/shop/compose.yml'], envFiles: [] };
  /** The paths of the host that each container mounts. */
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
    return [...super.extensions(), { volumes: volumeExtension, cluster: clusterExtension }];
  }

  protected override kindsOf(life: Ctx, parts: PluginParts, built: BuiltSnapshots): OperationKind[] {
    const kinds = super.kindsOf(life, parts, built);
    const { node } = parts;
    const reports = this.#reports(parts);
    const repositories = fakeRepositories(this.repositories);
    const integrity = new Integrity({ restic: this.restic, repositories, reports });
    this.integrities.set(node, integrity);
    const making = startMaking(life, {
      ...parts,
      state: this.memory,
      restic: stub<MakingDeps['restic']>({
        list: (caller, repository) => this.restic.list(caller, repository),
        backup: (caller, repository, request) => this.restic.backup(caller, repository, this.#mount(request)),
        forget: (caller, repository, ids) => this.restic.forget(caller, repository, ids),
        invalidate: (caller, repository, id) => this.restic.invalidate(caller, repository, id),
        readFile: (caller, repository, request) => this.restic.readFile(caller, repository, request),
        prune: (caller) => this.restic.prune(caller),
      }),
      repositories,
      allowed: {
        rejectForHostFiles: (host, repository) => this.allowed.rejectForHostFiles(host, repository),
      },
      reports,
      integrity,
      notifications: new Notifications(this.memory),
      snapshots: built.service,
      privateSnapshots: built.privateSnapshots,
      engine: this.#projectEngine(node),
      projects: { describe: () => Promise.resolve(stub<ProjectView>({ source: this.source })) },
      hostFiles: {
        readRegularFile: (_ctx, file, maxBytes) =>
          Promise.resolve().then(() => this.#readFile(file, maxBytes)),
        describeDirectory: () => Promise.resolve(stub<TarEntry>({ mode: 0o755, uid: 0, gid: 0 })),
      },
      maxHoldMs: 30_000,
    });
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

  #reports({ records }: PluginParts): BackupReports {
    const real = new Reports({
      records,
      notifications: {
        send: (_ctx, { outcome, text }) => {
          if (outcome === 'failure') this.alarms.push(text);
          return Promise.resolve();
        },
      },
      events: { note: () => undefined },
    });
    const note = (lines: readonly string[]) => Promise.resolve(void this.reported.push(...lines));
    return stub<BackupReports>({
      backedUp: async (caller, subject, backups) => {
        await real.backedUp(caller, subject, backups);
        await note(backups.map(({ volume }) => `ok ${volume.name}`));
      },
      repositoryChecked: real.repositoryChecked.bind(real),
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
      runningUsers: (ctx, volumes) => engine.runningUsers(ctx, volumes),
      stopContainer: (ctx, id) => engine.stopContainer(ctx, id),
      userContainers: () => Promise.resolve(this.#listed(node)),
      runInContainer: (_ctx, { container, text, user }) => {
        this.actions.push(`${text} in ${container}${user && ` as ${user}`}`);
        return Promise.resolve(text === 'false' ? 1 : 0);
      },
      labeledVolumes: (_ctx, name) =>
        Promise.resolve(this.volumeLabels[PROJECT_LABEL] === name ? ['db'] : []),
      labeledContainers: (_ctx, name) =>
        Promise.resolve(this.#listed(node).flatMap(({ id, project }) => (project === name ? id : []))),
      inspect,
    });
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
    const Config = { Image: 'app', Labels: { ...this.imageLabels, ...this.labels.get(key) } };
    return {
      Id: key,
      Name: key,
      Image: 'sha256:2',
      Config,
      HostConfig: { Binds: this.binds.map((file) => `${file}:/bound`) },
      Mounts: [{ Name: this.#volumeOf(node, key) }],
    };
  }

  #readFile(file: string, maxBytes: number): RegularFile | null {
    const text = this.files.get(file);
    if (text === undefined) return null;
    if (this.unreadable.has(file))
      throw new AppError('conflict', `cannot read ${file} completely: let root on its host read it`);
    const entry = stub<TarEntry>({ mode: 0o640, uid: 5, gid: 6 });
    return { entry, content: Buffer.byteLength(text) > maxBytes ? null : Buffer.from(text) };
  }
}
