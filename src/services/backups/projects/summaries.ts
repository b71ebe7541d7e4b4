/** The summaries (../summary.ts) of the projects of each host. */
import { z } from 'zod';
import { codec } from '../../../cluster/state/codec.js';
import type { Ctx } from '../../../context.js';
import { type HostListDeps, HostLists } from '../../../cluster/state/host-lists.js';
import { furtherRepositoriesOf, type PlannedProject } from '../backup-plan.js';
import { backupKeys, type CachedRecords } from '../records.js';
import { repositoryRecord } from '../repositories/repository-record.js';
import { failedRun, summaryShape } from '../summary.js';

const resultShape = summaryShape
  .pick({ last: true, lost: true, failure: true, retentionFailure: true })
  .extend({
    /** Of the repository that has `last` or `lost`. Another one can get its name. */
    repositoryId: z.string().optional(),
    /** When (RFC 3339) the repository last had all backups that the schedule requires. */
    scheduled: z.object({ at: z.string(), repositoryId: z.string() }).optional(),
    /** The last rollback, restore or move that a backup has followed (../making/due.ts). */
    followedChange: z.string().optional(),
  });
/** How the runs of a project have ended in one repository. */
export type RepositoryResult = z.infer<typeof resultShape>;

const projectSummaryShape = summaryShape.extend({
  name: z.string(),
  /** Of the project. It stays the same on another host. */
  id: z.string(),
  ...resultShape.shape,
  /** By the name of each further repository. The other fields are about the first one. */
  further: z.record(z.string(), resultShape).optional(),
  /** The directories that have shrunk sharply. `sequence` is that of the first smaller backup. */
  drops: z
    .array(z.object({ name: z.string(), text: z.string(), sequence: z.int(), isLarge: z.boolean() }))
    .optional(),
  /** The name of a directory's backups -> the sequence number up to which the user has released its drops. */
  releasedDrops: z.record(z.string(), z.int()).optional(),
  /** The last rehearsal that has succeeded, with the services that it could not start. */
  rehearsal: z
    .object({ at: z.string(), seconds: z.number(), skipped: z.array(z.string()).optional() })
    .optional(),
  rehearsalFailure: failedRun.extend({ lacksRoom: z.boolean().optional() }).optional(),
});
export type ProjectBackupSummary = z.infer<typeof projectSummaryShape>;

export const projectBackupsRecord = codec('project backups', {
  node: z.string(),
  projects: z.array(projectSummaryShape),
});

/**
 * Leaves out the backups in a removed repository, which the cluster can no longer restore. That happens when
 * a summary is read, because only its own host can change it, and that may be down.
 */
export class ProjectSummaries extends HostLists<ProjectBackupSummary> {
  readonly #cache: CachedRecords['cache'];
  #last: { stored: readonly Known[]; repositories: string; items: readonly Known[] } | undefined;

  constructor(deps: HostListDeps) {
    super(deps, backupKeys.projectBackups, projectBackupsRecord);
    this.#cache = deps.cache;
  }

  override known(): readonly Known[] {
    const stored = super.known();
    const repositories = JSON.stringify(this.#cache.list(backupKeys.repositories));
    if (this.#last?.stored !== stored || this.#last.repositories !== repositories)
      this.#last = { stored, repositories, items: stored.map((one) => this.#withoutRemoved(one)) };
    return this.#last.items;
  }

  override change(
    ctx: Ctx,
    name: string,
    change: (now: ProjectBackupSummary | undefined) => ProjectBackupSummary | undefined,
  ): Promise<ProjectBackupSummary | undefined> {
    return super.change(ctx, name, (now) => change(now && this.#withoutRemoved(now)));
  }

  #withoutRemoved<One extends ProjectBackupSummary>(summary: One): One {
    const isRemoved = ({ last, lost, repositoryId }: RepositoryResult) => {
      const name = (last ?? lost)?.repository;
      if (name === undefined) return false;
      const entry = this.#cache.get(backupKeys.repository(name));
      const id = entry && repositoryRecord.decodeOrNull(entry)?.id;
      return !entry || (id !== undefined && repositoryId !== undefined && id !== repositoryId);
    };
    const further = summary.further && Object.entries(summary.further).filter(([, one]) => !isRemoved(one));
    return {
      ...summary,
      ...(isRemoved(summary) && FORGOTTEN),
      ...(further && { further: Object.fromEntries(further) }),
    };
  }
}

type Known = ProjectBackupSummary & { readonly node: string };

const FORGOTTEN = {
  last: undefined,
  lost: undefined,
  lastProven: undefined,
  drops: undefined,
  rehearsal: undefined,
};

/** Names one project. */
export interface ProjectKey {
  readonly name: string;
  readonly id: string;
}

/** Returns what is known from memory. After a move, that is the summary of the former host at first. */
export function knownSummary(
  summaries: ProjectSummaries,
  { id, name, node }: ProjectKey & { readonly node: string },
): ProjectBackupSummary {
  const own = summaries.known().filter((one) => one.id === id);
  return own.find((one) => one.node === node) ?? own[0] ?? { id, name };
}

/** Changes the summary of a project of this host. */
export async function changeSummary(
  ctx: Ctx,
  { node, summaries }: { readonly node: string; readonly summaries: ProjectSummaries },
  { id, name }: ProjectKey,
  change: (now: ProjectBackupSummary) => ProjectBackupSummary,
): Promise<void> {
  await summaries.change(ctx, name, (now) =>
    projectSummaryShape.parse(change(now?.id === id ? now : knownSummary(summaries, { id, name, node }))),
  );
}

/** Changes the result of a project of this host in the repository with this name. */
export function changeResult(
  ctx: Ctx,
  deps: { readonly node: string; readonly summaries: ProjectSummaries },
  project: ProjectKey & Pick<PlannedProject, 'protection'>,
  repository: string,
  change: (now: RepositoryResult) => RepositoryResult,
): Promise<void> {
  const isFurther = furtherRepositoriesOf(project).includes(repository);
  return changeSummary(ctx, deps, project, (now) =>
    isFurther
      ? { ...now, further: { ...now.further, [repository]: change(furtherResultOf(now, repository)) } }
      : { ...now, ...change(now) },
  );
}

export function furtherResultOf(
  { further = {} }: ProjectBackupSummary,
  repository: string,
): RepositoryResult {
  return new Map(Object.entries(further)).get(repository) ?? {};
}

/** Returns the summary with a change of its result in each repository. */
export function withResults(
  summary: ProjectBackupSummary,
  change: (now: RepositoryResult) => RepositoryResult,
): ProjectBackupSummary {
  const further =
    summary.further && Object.entries(summary.further).map(([name, one]) => [name, change(one)] as const);
  return { ...summary, ...change(summary), further: further && Object.fromEntries(further) };
}

export function resultsOf(summary: ProjectBackupSummary): RepositoryResult[] {
  return [summary, ...Object.values(summary.further ?? {})];
}
