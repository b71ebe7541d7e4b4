/** Two hosts in memory with one repository. The command `backup restore` runs on host one. */
import { parseInspection } from '../../../../src/docker/shapes.js';
import { writeFileSync } from 'node:fs';
import { type BackupIdentity, VOLUME_FILE } from '../../../../src/services/backups/format.js';
import type {
  Repository,
  RestoreTotals,
  ResticRestoreRequest,
} from '../../../../src/services/backups/restic/restic.js';
import type { BackupDeps } from '../../../../src/services/backups/deps.js';
import { Restores } from '../../../../src/services/backups/restore/restores.js';
import { Notifications } from '../../../../src/cluster/notifications/notifications.js';
import { Reports } from '../../../../src/services/backups/watch/reports.js';
import { adminClientOf } from '../../../../src/admin/client.js';
import { parseCommandLine } from '../../../../src/cli/command-line/parser.js';
import type { CommandContext, EngineClient, Output } from '../../../../src/cli/command.js';
import type { Ctx } from '../../../../src/context.js';
import type { Job } from '../../../../src/dataplane/jobs/jobs.js';
import type { VolumeMetadata } from '../../../../src/docker/client.js';
import type { OperationKind } from '../../../../src/operations/operation.js';
import type { BuiltSnapshots } from '../../../../src/services/snapshots/build.js';
import { commandTable } from '../../../support/commands.js';
import { stub } from '../../../support/stub.js';
import { fakeRepositories, fakeRepository, FakeRestic } from './restic.js';
import type { Node, PluginParts } from '../snapshots/snapshot-cluster.js';
import { UndoCluster } from '../snapshots/undo-cluster.js';
import { ctx, type Extensions } from '../../volume-host.js';
import { volumeExtension } from '../../../../src/services/backups/volume-extension.js';
import { clusterExtension } from '../../../../src/services/backups/cluster-extension.js';
import { realDisk } from '../../real-disk.js';
import type { AdminRoute } from '../../../../src/admin/route.js';
import { restoreRoutes } from '../../../../src/services/backups/admin-routes.js';
import { ProjectRestores } from '../../../../src/services/backups/restore/project/project-restores.js';
import type { Blocker } from '../../../../src/services/projects/front.js';

/** The series of all backups, unless a test names another. */
export const LINEAGE = 'vformer123';

/**
 * Its restores write the content of `/file` into the data of a volume. A download that fails leaves
 * `incomplete` there.
 */
class ContentRestic extends FakeRestic {
  write: (directory: string, content: string) => void = () => undefined;

  override async restore(
    caller: Ctx,
    repository: Repository,
    request: ResticRestoreRequest,
  ): Promise<RestoreTotals> {
    const { dataDirectory } = request;
    this.write(dataDirectory, 'incomplete');
    const restored = await super.restore(caller, repository, request);
    this.write(dataDirectory, this.directories.get(dataDirectory)?.['/file'] ?? '');
    return restored;
  }
}

export class RestoreCluster extends UndoCluster {
  readonly restic = new ContentRestic();
  readonly disk = realDisk();
  /** What Docker has learned about new volumes, by their names. */
  readonly registered = new Map<string, VolumeMetadata>();
  /** The directories that jobs have emptied. */
  readonly emptied: string[] = [];
  /** What commands have printed while they ran. */
  readonly printed: string[] = [];
  /** As the command sees the repository. */
  readonly listed = { name: 'main', kind: 'directory', url: '/mnt/nas', isDefault: true, isAllowed: true };
  /** The projects that have got their protection back. */
  readonly adopted: string[] = [];
  /** The projects whose lock a restore has taken. */
  readonly locked: string[] = [];
  /** Awaited when a command asks for the state of its operation. */
  onFollow: () => unknown = () => undefined;
  /** Answers whether a project can run on a host. */
  check: () => Promise<Blocker[]> = () => Promise.resolve([]);
  readonly #routes = new Map<string, AdminRoute[]>();

  static override start(): Promise<RestoreCluster> {
    const cluster = new RestoreCluster();
    cluster.restic.write = (directory, content) => {
      const [, id] = /\/(v[a-z0-9]{9})\/data$/.exec(directory) ?? [];
      if (id !== undefined) cluster.world.contents.set(id, content);
      if (directory.includes('/.openebs-restore-')) writeFileSync(`${directory}/file`, content);
    };
    return cluster.openWith({});
  }

  /** Adds a backup whose only file has the content `saved`. */
  async backUp(
    identity: Partial<BackupIdentity> & { name: string },
    description = {},
    path = VOLUME_FILE,
  ): Promise<void> {
    const content = JSON.stringify({
      schema: 1,
      name: identity.name,
      options: {},
      labels: {},
      ...description,
    });
    this.restic.directories.set('/source', { '/file': 'saved' });
    await this.restic.backup(ctx, fakeRepository(), {
      identity: { type: 'volume', lineage: LINEAGE, run: 'run', kind: 'manual', ...identity },
      dataDirectory: '/source',
      files: [{ path, content }],
    });
  }

  /** Returns what host one has at a path: the content of a volume, or its guard. */
  seenAt(path: string): string | undefined {
    const { bound, contents, guards } = this.world;
    const volumeId = bound.get(path)?.volumeId;
    if (volumeId !== undefined) return contents.get(volumeId);
    return guards.has(path) ? 'guard' : undefined;
  }

  failDownloads(error: Error): void {
    this.restic.before = (method) => {
      if (method === 'restore') throw error;
    };
  }

  /** Like `restore`, but the command hangs when it has begun its operation. */
  beginRestore(words: string): Promise<unknown> {
    return new Promise((begun, failed) => {
      this.onFollow = () => {
        begun(undefined);
        return new Promise(() => undefined);
      };
      this.restore(words).catch(failed);
    });
  }

  /**
   * Runs `docker openebs backup restore` with these words. With an answer, it has a terminal on which the
   * user types that.
   */
  restore(words: string, answer?: string): Promise<Output> {
    return this.command(`restore ${words}`, answer);
  }

  /** Like `restore`, for the words after `docker openebs backup`. */
  async command(words: string, answer?: string): Promise<Output> {
    const input = { isTerminal: answer !== undefined, readLine: () => Promise.resolve(answer ?? null) };
    const parsed = parseCommandLine(commandTable, ['backup', ...words.split(' ')]);
    if (parsed.kind === 'help') throw new Error(parsed.text);
    const admin = adminClientOf(async ({ path, input }) => {
      if (path.startsWith('/v1/operations')) await this.onFollow();
      return path === '/v1/operations'
        ? { operations: await this.operations() }
        : this.on('one', () => this.#answer(path, input));
    });
    const engine = stub<EngineClient>({
      ask: () => Promise.resolve({ Volumes: [...this.registered.keys()].map((Name) => ({ Name })) }),
    });
    const run = await parsed.command.load();
    return run(
      parsed.call,
      stub<CommandContext>({ admin, engine, input, printError: (text) => this.printed.push(text) }),
    );
  }

  protected override extensions(): Extensions[] {
    return [...super.extensions(), { volumes: volumeExtension, cluster: clusterExtension }];
  }

  protected override kindsOf(life: Ctx, parts: PluginParts, built: BuiltSnapshots): OperationKind[] {
    const others = super.kindsOf(life, parts, built);
    const { populator, users } = this.undo(parts.node as Node);
    const run = (_ctx: Ctx, { mounts = [] }: Job) => {
      this.emptied.push(...mounts.map(({ source }) => source));
      return Promise.resolve({ code: 0, errors: [] });
    };
    const register = (_ctx: Ctx, name: string, metadata: VolumeMetadata) => {
      this.registered.set(name, metadata);
      return Promise.resolve();
    };
    const deps = stub<BackupDeps>({
      ...parts,
      populator,
      users,
      jobs: stub({ run }),
      engine: stub<BackupDeps['engine']>({
        registerVolume: register,
        inspect: (_ctx, collection, name) =>
          Promise.resolve(parseInspection(collection, { Labels: this.registered.get(name)?.labels })),
        list: () => Promise.resolve([]),
      }),
      userDisk: this.disk,
      projects: stub({
        checkHost: async () => ({ blockers: await this.check(), absentPaths: [], differentPaths: [] }),
        changeState: (_ctx, project) => Promise.resolve(void this.adopted.push(project)),
        withLock: (_ctx, project, change) => {
          this.locked.push(project);
          return change();
        },
        findState: () => Promise.resolve(null),
      }),
      restic: this.restic,
      repositories: fakeRepositories(),
      notifications: new Notifications(this.memory),
      reports: new Reports(
        stub({
          ...parts,
          notifications: stub({ send: () => Promise.resolve() }),
        }),
      ),
      volumes: parts.service,
    });
    const restores = new Restores(deps);
    const projects = new ProjectRestores(deps, restores);
    this.#routes.set(parts.node, restoreRoutes(ctx, deps, restores, projects));
    return [...others, ...restores.kinds, projects.kind];
  }

  #answer(path: string, body: object): Promise<object> {
    if (path === '/v1/repositories/update') this.listed.isAllowed = true;
    if (path.startsWith('/v1/repositories')) return Promise.resolve({ repositories: [this.listed] });
    const route = this.#routes.get('one')!.find((one) => one.path === path)!;
    return route.handle(route.input.parse(body)) as Promise<object>;
  }
}
