/** Adds, changes and removes the records of repositories. It never deletes anything in a repository. */
import { createHash } from 'node:crypto';
import type { Ctx } from '../../../context.js';
import { MissingSourceError } from '../../../dataplane/jobs/jobs.js';
import { AppError } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { few, forShell, quote } from '../../../lib/text.js';
import type { RecordedChange } from '../../../cluster/state/record-cache.js';
import { repositoryNamePattern, repositoryRecord } from './repository-record.js';
import type { Comparison } from '../../../cluster/state/state.js';
import { unchanged } from '../../../cluster/state/transaction.js';
import { backupPlanOf, repositoryNamesOf } from '../backup-plan.js';
import type { RepositoryAccess } from '../restic/access.js';
import { type Location, parseLocation, publicUrlOf } from '../restic/location.js';
import { hasProblem, type Repository } from '../restic/restic.js';
import { checkAccess } from './checks.js';
import { backupKeys, knownDefault } from '../records.js';
import type { VolumeRecord } from '../../../cluster/state/records.js';
import type { BackupDeps } from '../deps.js';
import type { Summary } from '../summary.js';
import { withSummary, summaryOf } from '../volume-fields.js';

/** A repository without its secrets. */
export interface RepositoryView {
  readonly name: string;
  readonly kind: Location['kind'];
  readonly url: string;
  readonly id: string;
  /** The ID of the host that has added it. */
  readonly node: string;
  readonly isDefault: boolean;
  /** Bytes a second; 0: no limit. */
  readonly uploadLimit: number;
  readonly downloadLimit: number;
  /** The fingerprints of an SFTP server's keys, as `ssh-keygen -l` shows them. */
  readonly hostKeys: readonly string[];
}

export interface ListedRepository extends RepositoryView {
  /** True if root on this host has allowed its URL. */
  readonly isAllowed: boolean;
}

export interface AddChoices {
  readonly creates: boolean;
  /** The command has generated the password: it is random, and an added repository has another one. */
  readonly isPasswordNew?: boolean | undefined;
}

export interface AddedRepository extends RepositoryView {
  /** False if the cluster had it already. */
  readonly isNew: boolean;
  /** Also true if only this host had not allowed its URL. */
  readonly isChanged: boolean;
}

/** What `update` changes. The fields that are missing stay as they are. */
export type RepositoryChanges = {
  readonly [Field in Exclude<keyof RepositoryAccess, 'name'>]?: RepositoryAccess[Field] | undefined;
};

/** A change of these needs no check, so it also works while the repository is unreachable. */
const LIMITS = ['uploadLimit', 'downloadLimit'];

/** Answers the commands `backup repo ...`. */
export class RepositoryService {
  readonly #deps: BackupDeps;

  constructor(deps: BackupDeps) {
    this.#deps = deps;
  }

  /** Lists all, the default one first. */
  async list(ctx: Ctx): Promise<ListedRepository[]> {
    const { allowed, repositories } = this.#deps;
    const views = (await repositories.list(ctx)).map((one, index) => viewOf(one, index === 0));
    return Promise.all(
      views.map(async (view) => ({ ...view, isAllowed: await allowed.isAllowed(view.url) })),
    );
  }

  /**
   * Records the repository at a URL. Returns null if none is there, unless `creates` is set.
   * @throws `conflict` if the name has other settings, or if the password does not open the repository;
   * RepositoryError
   */
  async add(
    ctx: Ctx,
    given: RepositoryAccess,
    { creates, isPasswordNew }: AddChoices,
  ): Promise<AddedRepository | null> {
    const { allowed, node, repositories, setup } = this.#deps;
    const checked = checkAccess(given);
    rejectInvalidName(checked.name);
    const all = await repositories.list(ctx);
    const existing = all.find(({ name }) => name === checked.name);
    if (existing)
      rejectOtherSettings(existing, { ...checked, password: isPasswordNew ? undefined : checked.password });
    const wasAllowed = await allowed.isAllowed(checked.url);
    await allowed.allow(checked.url);
    if (existing) return { ...viewOf(existing, existing === all[0]), isNew: false, isChanged: !wasAllowed };
    const access = { ...checked, hostKeys: checked.hostKeys ?? (await setup.scanHostKeys(ctx, checked)) };
    let id = await this.#find(ctx, access);
    if (id === null) {
      if (!creates) return null;
      await setup.create(ctx, access, isPasswordNew === true);
      await failPoint('after repository create');
      id = await setup.identify(ctx, access);
    }
    const others = await repositories.list(ctx);
    const same = others.find((one) => one.id === id);
    if (same)
      throw new AppError(
        'conflict',
        `the repository at ${publicUrlOf(access.url)} is already added as ${same.name}`,
      );
    const rank = Math.max(0, ...others.map((one) => one.rank)) + 1;
    const record: Repository = { schema: 1, ...access, id, rank, node, createdAt: new Date().toISOString() };
    await this.#write(ctx, 'create', record, unchanged(backupKeys.repository(record.name), null));
    return { ...viewOf(record, others.length === 0), isNew: true, isChanged: true };
  }

  /**
   * Changes how the cluster reaches a repository, after testing the new settings.
   * @throws `not_found`; `conflict` if that leads to another repository; RepositoryError
   */
  async update(ctx: Ctx, name: string, changes: RepositoryChanges, makesDefault: boolean): Promise<void> {
    const { repositories, setup, state } = this.#deps;
    const key = backupKeys.repository(name);
    // Reads the revision first, so that the write fails if the record changes in between.
    const entry = await state.get(ctx, key);
    const before = await repositories.get(ctx, name);
    const { credentials = {}, ...fields } = withoutUndefined(changes);
    const record = { ...before, ...fields, credentials: { ...before.credentials, ...credentials } };
    const { url } = checkAccess(record);
    if (fields.url !== undefined) await this.#deps.allowed.allow(url);
    const needsCheck = Object.keys({ ...fields, ...credentials }).some((field) => !LIMITS.includes(field));
    if (needsCheck && (await setup.identify(ctx, { ...record, url })) !== before.id) {
      const text = `the repository at ${publicUrlOf(url)} is not ${name}: add it under a name of its own`;
      throw new AppError('conflict', text);
    }
    const rank = makesDefault ? (await repositories.get(ctx)).rank - 1 : before.rank;
    const node = fields.url === undefined ? before.node : this.#deps.node;
    await this.#write(ctx, 'update', { ...record, url, rank, node }, unchanged(key, entry));
  }

  /**
   * Deletes the record, and with it the password.
   * @param isForced also if the backups of volumes go there
   * @param isPreview only throws as the removal would
   * @throws `not_found`; `conflict`
   */
  async remove(ctx: Ctx, name: string, isForced: boolean, isPreview = false): Promise<void> {
    const { repositories, state } = this.#deps;
    const entry = await state.get(ctx, backupKeys.repository(name));
    const repository = await repositories.get(ctx, name);
    if (!isForced) rejectIfUsed(this.#deps, name, (await repositories.get(ctx)).name === name);
    if (isPreview) return;
    await forgetBackupsIn(ctx, this.#deps, name);
    await this.#write(ctx, 'destroy', repository, unchanged(backupKeys.repository(name), entry));
  }

  /**
   * Returns the first 8 digits of the ID of each backup that does not expire because its volume has shrunk.
   */
  keptBackups(): Set<string> {
    const drops = this.#deps.records.volumes().flatMap((volume) => summaryOf(volume).drops ?? []);
    return new Set(drops.flatMap(({ kept }) => kept));
  }

  /** Returns the ID of the repository at the URL, or null if there is none. */
  async #find(ctx: Ctx, access: RepositoryAccess): Promise<string | null> {
    try {
      return await this.#deps.setup.identify(ctx, access);
    } catch (reason) {
      // A missing directory may be a disk that is not mounted, so nothing can be created there.
      if (hasProblem(reason, 'missing') && !(reason.cause instanceof MissingSourceError)) return null;
      if (hasProblem(reason, 'missing')) {
        const text = `the directory ${access.url} does not exist: mount its disk, or create it with "sudo mkdir -p ${forShell(access.url)}"`;
        throw new AppError('not_found', text);
      }
      if (!hasProblem(reason, 'wrong password')) throw reason;
      const text = `a repository with another password exists at ${publicUrlOf(access.url)}: give its password with --password-file, or use another URL`;
      throw new AppError('conflict', text);
    }
  }

  async #write(
    ctx: Ctx,
    action: 'create' | 'update' | 'destroy',
    record: Repository,
    comparison: Comparison,
  ): Promise<void> {
    const { cache, events, state } = this.#deps;
    const key = backupKeys.repository(record.name);
    const change: RecordedChange =
      action === 'destroy' ? { delete: key } : { put: key, value: repositoryRecord.encode(record) };
    const result = await state.transact(ctx, { if: [comparison], then: [change] });
    if (!result.ok)
      throw new AppError(
        'conflict',
        `somebody has just changed repository ${record.name}: check it, and try again`,
      );
    await cache.record(result.revision, [change]);
    events.note({
      type: 'repository',
      action,
      actorId: record.name,
      attributes: { url: publicUrlOf(record.url) },
    });
  }
}

function rejectInvalidName(name: string): void {
  if (!repositoryNamePattern.test(name)) {
    const allowed = 'use up to 63 lower case letters, digits, "_", "." and "-"';
    throw new AppError('invalid_argument', `invalid name of a repository ${quote(name)}: ${allowed}`);
  }
}

/** A setting that the user leaves out may have any value. */
function rejectOtherSettings(existing: Repository, { credentials, ...fields }: RepositoryChanges): void {
  const { name } = existing;
  const present: Readonly<Record<string, unknown>> = {
    uploadLimit: 0,
    downloadLimit: 0,
    ...existing,
    ...existing.credentials,
  };
  const given = Object.entries<unknown>({ ...fields, ...credentials });
  if (given.every(([field, value]) => value === undefined || value === present[field])) return;
  const remedy = `use another name, or change it with "docker openebs backup repo update ${name}"`;
  throw new AppError('conflict', `repository ${name} already exists with other settings: ${remedy}`);
}

/** Without the repository, the backups of its volumes would fail, or silently go to the next repository. */
function rejectIfUsed({ projects, records }: BackupDeps, name: string, isDefault: boolean): void {
  const defaults = knownDefault(records);
  const isUsedBy = (repository: string, hasSchedule: boolean) =>
    repository === '' ? isDefault && hasSchedule : repository === name;
  const volumes = records.volumes().filter((volume) => {
    const { repository, schedule } = backupPlanOf(volume, defaults);
    return volume.status !== 'removing' && isUsedBy(repository, schedule.size > 0);
  });
  const users = volumes.map((volume) => `volume ${volume.name}`);
  for (const project of projects.owners())
    if (repositoryNamesOf(project.protection).includes(name)) users.unshift(`project ${project.name}`);
  if (defaults && isUsedBy(defaults.backupRepository, !['', 'none'].includes(defaults.backupSchedule)))
    users.unshift('"docker openebs backup default"');
  if (users.length === 0) return;
  const remedy =
    'give them another backup-repo or end their schedules. With --force they get no more backups, and the cluster forgets the password of the repository';
  throw new AppError('conflict', `repository ${name} is in use by ${few(users)}: ${remedy}`);
}

function withoutUndefined(changes: RepositoryChanges): Partial<RepositoryAccess> {
  return Object.fromEntries(Object.entries(changes).filter(([, value]) => value !== undefined));
}

function viewOf(repository: Repository, isDefault: boolean): RepositoryView {
  const { downloadLimit = 0, hostKeys = '', id, name, node, uploadLimit = 0, url } = repository;
  const fingerprints = (hostKeys.match(/\bAAAA[\w+/]+/g) ?? []).map((key) => {
    const sum = createHash('sha256').update(key, 'base64').digest('base64');
    return `SHA256:${sum.replace(/=+$/, '')}`;
  });
  const { kind } = parseLocation(url);
  return { name, kind, url, id, node, isDefault, uploadLimit, downloadLimit, hostKeys: fingerprints };
}

/**
 * Clears the summaries of backups in a removed repository. The cluster can no longer restore these, and an
 * empty repository may get the same name. `ProjectSummaries` does the same for projects.
 */
async function forgetBackupsIn(ctx: Ctx, { records }: BackupDeps, name: string): Promise<void> {
  const isInRepository = ({ last, lost }: Summary) => (last ?? lost)?.repository === name;
  const isAffected = (volume: VolumeRecord) => isInRepository(summaryOf(volume));
  const forgotten = {
    last: undefined,
    lost: undefined,
    verifiedAt: undefined,
    lastProven: undefined,
    damage: undefined,
    drops: undefined,
  };
  for (const volume of records.volumes().filter(isAffected))
    await records.change(ctx, volume, (now) =>
      isAffected(now) ? withSummary(now, (summary) => ({ ...summary, ...forgotten })) : now,
    );
}
