/** Carries out the commands that make backups. It works on any host. */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import type { SnapshotCost } from '../../../dataplane/pools/snapshots.js';
import { AppError } from '../../../errors.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import { few } from '../../../lib/text.js';
import type { RequestRoute } from '../../../cluster/link/link.js';
import { checkpointOf } from '../../../operations/operation.js';
import {
  isProjectName,
  parseProjectName,
  type ProjectRecord,
  successorOf,
  volumesOf,
} from '../../projects/front.js';
import { changeSummary } from '../projects/summaries.js';
import { requireVolume } from '../../../volumes/lookup.js';
import { runningController } from '../../snapshots/front.js';
import type { OperationRecord } from '../../../cluster/state/records.js';
import { withReleasedDrops } from '../backup-health.js';
import { projectPlanOf, repositoryNamesOf, volumePlanOf } from '../backup-plan.js';
import { isUnavailable } from '../../../volumes/records/liveness.js';
import type { Retention } from '../../../lib/retention.js';
import type { Backup } from '../format.js';
import type { Repository } from '../restic/restic.js';
import type { BackupDeps } from '../deps.js';
import { knownRetention } from './known-retention.js';
import type { BackupKind } from './kinds.js';
import { findProject, type FoundProject } from './projects.js';
import { type BackupCheckpoint, backupParameters } from './run-state.js';
import { knownDefault } from '../records.js';
import type { SubjectName } from '../subject.js';
import { withSummary } from '../volume-fields.js';

export interface NewBackup extends SubjectName {
  /** By default, the one that the options of the volumes name. */
  readonly repository?: string | undefined;
  /** The backup fails if writers are expected to wait for longer. */
  readonly maxHoldMs?: number | undefined;
  /** A project may lack files that its last backup has. */
  readonly allowsMissingFiles?: boolean | undefined;
}

export interface BackupResult extends Pick<BackupCheckpoint, 'backups' | 'notes' | 'whole'> {
  readonly repository: string;
}

/** The volumes of a subject, and the host for its operation. */
interface Located {
  readonly node: string;
  readonly volumes: readonly string[];
}

const projectRoute: RequestRoute<string, FoundProject> = {
  name: 'backup-find-project',
  action: 'look for the project on',
  input: z.string().refine(isProjectName),
  output: z.object({
    name: z.string(),
    hasContainers: z.boolean(),
    isFollowed: z.boolean(),
    volumes: z.array(z.string()),
  }),
  timeoutMs: 20_000,
};

export class BackupService {
  readonly #deps: BackupDeps;
  readonly #kind: BackupKind;
  readonly #locks = new KeyedMutex();

  constructor(life: Ctx, deps: BackupDeps, kind: BackupKind) {
    this.#deps = deps;
    this.#kind = kind;
    deps.link.serveRequest(life, projectRoute, (ctx, { input }) => findProject(ctx, deps, input));
  }

  /** Says why each complete backup of a repository stays. */
  retentionOf(repository: Repository, backups: readonly Backup[]): Retention<Backup> {
    const complete = backups.filter(({ incomplete }) => incomplete === undefined);
    return knownRetention(this.#deps, repository, complete);
  }

  /**
   * Checks a request, and returns what its snapshot costs; null if it takes none, or if that backup runs
   * already.
   * @throws as `begin`
   */
  async estimate(ctx: Ctx, request: NewBackup): Promise<SnapshotCost | null> {
    const { volumes } = await this.#locate(ctx, request);
    const running = await this.#findRunning(ctx, request, await this.#repositoryFor(ctx, request, volumes));
    return running || volumes.length === 0 ? null : this.#deps.snapshots.estimate(ctx, volumes);
  }

  /** Returns the names of all repositories that get the backup, if these are several. Otherwise none. */
  severalRepositoriesFor({ name, repository, type }: NewBackup): string[] {
    if (type !== 'project' || repository !== undefined) return [];
    const { node, projects } = this.#deps;
    const named = projects.owners().filter((one) => one.name === name);
    const names = repositoryNamesOf((named.find((one) => one.node === node) ?? named[0])?.protection);
    return names.length > 1 ? names : [];
  }

  /**
   * Begins the backup, or returns the same one if it runs already.
   * @throws `not_found` for a missing volume, project or repository; `unavailable` if the host with the data
   * does not run
   */
  async begin(ctx: Ctx, request: NewBackup): Promise<OperationRecord> {
    const { allowsMissingFiles, maxHoldMs, name, type } = request;
    const { node, volumes } = await this.#locate(ctx, request);
    const repository = await this.#repositoryFor(ctx, request, volumes);
    const parameters = {
      repository,
      maxHoldMs,
      allowsMissingFiles,
      project: type === 'project' ? name : undefined,
    };
    return this.#locks.run(name, ctx.signal, async () => {
      const running = await this.#findRunning(ctx, request, repository);
      return (
        running ?? this.#deps.operations.begin(ctx, this.#kind, { subject: name, volumes, node, parameters })
      );
    });
  }

  /**
   * Returns what the operation with this ID has made.
   * @throws `not_found`
   */
  async resultOf(ctx: Ctx, id: string): Promise<BackupResult> {
    const backup = await this.#deps.operations.get(ctx, id);
    const { backups, notes, whole } = checkpointOf(this.#kind, backup);
    const { repository } = backupParameters.parse(backup.parameters);
    return { repository, backups, whole, notes: [...notes, ...(backup.containerNotes ?? [])] };
  }

  /**
   * Lets the schedule of a volume remove the backups that it keeps because of a sharp drop in size. Removes
   * nothing itself.
   * @param isForGood later drops do not count either
   * @throws `not_found`
   */
  async release(ctx: Ctx, name: string, isForGood: boolean): Promise<void> {
    const volume = await requireVolume(ctx, this.#deps, { name });
    await this.#deps.records.change(ctx, volume, (now) =>
      withSummary(now, (summary) => withReleasedDrops(summary, isForGood)),
    );
  }

  /**
   * Like `release`, for the directories of a project of this host.
   * @throws `not_found`
   */
  async releaseDirectories(ctx: Ctx, name: string, isForGood: boolean): Promise<void> {
    const state = await this.#deps.projects.findState(parseProjectName(name));
    if (state === null) throw new AppError('not_found', `project ${name} has no backups`);
    await changeSummary(ctx, this.#deps, { id: state.id, name }, ({ drops = [], releasedDrops, ...now }) => {
      const released = drops.map(
        (drop) => [drop.name, isForGood ? Number.MAX_SAFE_INTEGER : drop.sequence] as const,
      );
      const releasedAt = new Date().toISOString();
      return { ...now, releasedAt, releasedDrops: { ...releasedDrops, ...Object.fromEntries(released) } };
    });
  }

  async #findRunning(
    ctx: Ctx,
    { name, type }: SubjectName,
    repository: string,
  ): Promise<OperationRecord | undefined> {
    return (await this.#deps.operations.runningOf(ctx, this.#kind)).find(
      ({ ending, parameters, volumes }) => {
        const { project } = parameters;
        const isSame =
          type === 'project' ? project === name : project === undefined && volumes[0]?.name === name;
        return isSame && ending === null && parameters.repository === repository;
      },
    );
  }

  async #locate(ctx: Ctx, { name, type }: SubjectName): Promise<Located> {
    if (type === 'volume')
      return {
        node: runningController(this.#deps, await requireVolume(ctx, this.#deps, { name })),
        volumes: [name],
      };
    this.#rejectIfOutdated(parseProjectName(name));
    const located = await this.#locateProject(ctx, name);
    const { node, records, config, projects } = this.#deps;
    // Only the admin socket gets here, so root on this host has named the project.
    if (located.node === node && located.hasContainers)
      await projects.changeState(ctx, name, (state) => state);
    if (located.node === node || located.volumes.length > 0 || located.isFollowed || config.clusterApi)
      return located;
    const text = `project ${name} has no openebs volumes, so only root on its host can ask for its files: run the command on host ${records.nodeName(located.node)}`;
    throw new AppError('conflict', text);
  }

  /** A backup of the other copy instead would make the user believe that the data here is saved. */
  #rejectIfOutdated(name: string): void {
    const { node, projects, records } = this.#deps;
    const isOwn = (one: ProjectRecord) => one.node === node && one.name === name;
    const stray = projects.owners().some(isOwn) ? undefined : projects.known().find(isOwn);
    const successor = stray && successorOf(stray, projects.known());
    if (successor === undefined) return;
    const text = `host ${records.nodeName(successor.node)} has restored project ${name} while this host was away, so the data here is outdated: run the command there`;
    throw new AppError('conflict', text);
  }

  /**
   * Prefers the host with the project's containers. If the project is down, takes a host that has its
   * volumes.
   */
  async #locateProject(ctx: Ctx, name: string): Promise<Located & FoundProject> {
    const { link, liveness, node: self, records } = this.#deps;
    const ask = async (node: string) => ({ node, ...(await link.request(ctx, node, projectRoute, name)) });
    // A stray copy has containers too.
    const owners = this.#deps.projects.owners().filter((one) => one.name === name && one.hasContainers);
    const here = await ask(self);
    const [owner] = owners.filter((one) => here.volumes.some((volume) => volumesOf(one).includes(volume)));
    if (owner && owner.node !== self && !isUnavailable(liveness, owner.node)) return ask(owner.node);
    if (here.hasContainers) return here;
    const others = records.nodes().filter((node) => node !== self && !isUnavailable(liveness, node));
    const answers = await Promise.allSettled(others.map(ask));
    const all = [here, ...answers.flatMap((answer) => (answer.status === 'fulfilled' ? answer.value : []))];
    const running = all.filter(({ hasContainers }) => hasContainers);
    if (running.length > 1) {
      const hosts = few(running.map(({ node }) => records.nodeName(node)));
      throw new AppError(
        'conflict',
        `the hosts ${hosts} each have a project ${name}: run the command on one of them`,
      );
    }
    const found =
      running[0] ?? all.find(({ isFollowed }) => isFollowed) ?? all.find(({ volumes }) => volumes.length > 0);
    if (found) return found;
    throw new AppError(
      'not_found',
      `no host that answers has a Compose project ${name}: "docker compose ls -a" lists those of a host`,
    );
  }

  async #repositoryFor(ctx: Ctx, request: NewBackup, volumes: readonly string[]): Promise<string> {
    const { records, repositories } = this.#deps;
    const [first] = this.severalRepositoriesFor(request);
    if (first !== undefined) return (await repositories.get(ctx, first)).name;
    const wanted = new Set<string | undefined>();
    for (const name of volumes) {
      const { repository } = volumePlanOf(records, await requireVolume(ctx, this.#deps, { name }));
      wanted.add(request.repository ?? repository);
    }
    const project = this.#deps.projects.owners().find(({ name }) => name === request.name);
    const planned =
      (project && projectPlanOf(records, project).repository) ?? knownDefault(records)?.backupRepository;
    if (wanted.size === 0) wanted.add(request.repository ?? planned);
    const names = new Set<string>();
    for (const one of wanted) names.add((await repositories.get(ctx, one)).name);
    const [only = '', ...more] = names;
    if (more.length === 0) return only;
    const text = `the volumes of project ${request.name} have different repositories (${few([...names])}): choose one with --repo`;
    throw new AppError('invalid_argument', text);
  }
}
