/** Finds what `status` must say about the snapshots of the projects of this host. */
import type { Ctx } from '../../../context.js';
import type { StreamItem } from '../../../docker/docker-event.js';
import { describeDataRecovery } from '../../../lib/snapshot-names.js';
import { versionOf } from '../comparison.js';
import type { ProjectDeps } from '../deps.js';
import type { SavedVolume } from '../model/definition.js';
import type { Manifest } from '../model/manifest.js';
import { isProjectName } from '../model/name.js';
import type { Usability } from '../project-requests.js';
import { defaultSnapshot } from '../rollback/target.js';
import type { Outline } from '../store.js';
import { UsabilityCheck } from './usability.js';
import { about, type Finding, note } from '../../../lib/finding.js';
import { advice, type AdvicePart, command, joinAdvice } from '../../../lib/remedy.js';

/** The problems of one project, and what they depend on. */
interface Found {
  readonly problems: readonly Finding[];
  /** The volumes of the snapshots that were checked. */
  readonly volumes: readonly SavedVolume[];
  /** They depend on more, such as a host that did not answer. */
  readonly isVolatile: boolean;
}

interface Kept extends Found {
  readonly atMs: number;
  readonly stamp: string;
  /** What the function of `#readRecords` has returned. */
  readonly records: readonly unknown[];
}

/** How long a request waits for the hosts and pools of the volumes. */
export const CHECK_MS = 4000;
/**
 * Nothing reports a file that somebody changes in a pool or in the project's directory, so a result expires.
 * The regular check renews it earlier, so that no request has to.
 */
const MAX_AGE_MS = { request: 30 * 60_000, regular: 15 * 60_000 };

/** Keeps the problems of each project until its files, its volumes, or any image or network changes. */
export class ProjectProblems {
  readonly #deps: ProjectDeps;
  readonly #kept = new Map<string, Kept>();
  /** Counts the changes of images and networks. */
  #changes = 0;

  constructor(deps: ProjectDeps) {
    this.#deps = deps;
  }

  onEvent(item: StreamItem): void {
    const isRelevant =
      item.kind === 'dropout'
        ? item.dropout.reason !== 'renewed'
        : item.event.type === 'image' ||
          (item.event.type === 'network' && !['connect', 'disconnect'].includes(item.event.action));
    if (isRelevant) this.#changes += 1;
  }

  /** Returns those of all projects of this host. */
  async all(ctx: Ctx): Promise<Finding[]> {
    const check = new UsabilityCheck(ctx, this.#deps, CHECK_MS);
    const reads = (await this.#projects()).map((one) => this.#of(check, one, MAX_AGE_MS.request));
    return (await Promise.all(reads)).flat();
  }

  /** Call it regularly. It checks one project after the other, and only those that have changed. */
  async renew(ctx: Ctx): Promise<void> {
    for (const project of await this.#projects())
      if (this.#kept.get(project)?.isVolatile !== true)
        await this.#of(new UsabilityCheck(ctx, this.#deps, CHECK_MS), project, MAX_AGE_MS.regular);
  }

  async #projects(): Promise<string[]> {
    const projects = (await this.#deps.store.projects()).filter(isProjectName).toSorted();
    for (const known of this.#kept.keys()) if (!projects.includes(known)) this.#kept.delete(known);
    return projects;
  }

  async #of(check: UsabilityCheck, project: string, maxAgeMs: number) {
    const stamp = `${await this.#deps.store.stampOf(project)} ${String(this.#changes)}`;
    const kept = this.#kept.get(project);
    const isFresh =
      kept?.stamp === stamp &&
      !kept.isVolatile &&
      !this.#hasDeletedVolume(kept) &&
      Math.abs(Date.now() - kept.atMs) < maxAgeMs;
    const recordsOf = this.#readRecords();
    if (isFresh && recordsOf(kept).every((one, index) => one === kept.records[index])) return kept.problems;
    const found = await problemsOf(this.#deps, check, project);
    this.#kept.set(project, { ...found, atMs: Date.now(), stamp, records: recordsOf(found) });
    return found.problems;
  }

  /** The advice for a volume in the trash also depends on the hosts, and on the names of other volumes. */
  #hasDeletedVolume({ volumes }: Found): boolean {
    return volumes.some(({ id }) => id !== null && this.#deps.records.trash.get(id) !== null);
  }

  /**
   * Returns a function that finds the records of volumes as they are now. The cache returns the same object
   * until a record changes, and each change of a volume's snapshots changes its record.
   */
  #readRecords(): (found: Found) => unknown[] {
    const { records } = this.#deps;
    const [live, deleted] = [records.volumesById(), records.trash.all()];
    return ({ volumes }) =>
      volumes.map(({ id }) => live.get(id ?? '') ?? deleted.find((one) => one.volume.id === id));
  }
}

/** Checks two snapshots: the default target of a rollback, and the one that undoes the last rollback. */
async function problemsOf(deps: ProjectDeps, check: UsabilityCheck, project: string): Promise<Found> {
  const { store } = deps;
  const { manifests, damaged } = await store.outlines(project);
  const snapshots = manifests.filter(({ state }) => state === 'complete');
  const version = versionOf((await store.findDefinition(project))?.containers ?? []);
  const read = async (outline: Outline | undefined) => (outline ? store.find(project, outline.name) : null);
  const reliedOn = [
    await read(defaultSnapshot({ snapshots, version }, Date.now())),
    await read(snapshots.findLast(({ kind }) => kind === 'rollback')),
  ].filter((manifest) => manifest !== null);
  const checked = await Promise.all(reliedOn.map(async (one) => [one, await check.of(one)] as const));
  const ofFiles = damaged.map((name) =>
    aboutSnapshot(
      project,
      name,
      `snapshot ${name} cannot be used: its file in /var/lib/openebs/projects/${project} is damaged`,
      `to list the other snapshots: docker openebs snapshot ls -p ${project}`,
    ),
  );

  return {
    problems: [
      ...checked.flatMap(([manifest, usability]) => snapshotProblems(manifest, usability)),
      ...ofFiles,
    ].map((finding) => about({ application: project }, finding)),
    volumes: reliedOn.flatMap(({ volumes }) => volumes),
    isVolatile: checked.some(([, { usable }]) => usable !== 'yes'),
  };
}

function aboutSnapshot(project: string, name: string, what: string, todo: AdvicePart): Finding {
  return about({ key: `${project}@${name}` }, note('snapshot-unusable', `project ${project}`, what, todo));
}

function snapshotProblems(manifest: Manifest, usability: Usability): Finding[] {
  const { kind, name, project } = manifest;
  const { intactParts, blockers, usable, warnings } = usability;
  // Other findings report a host or a pool that does not answer.
  if (usable === 'unknown' || blockers.length + warnings.length === 0) return [];
  const which =
    kind === 'rollback'
      ? `snapshot ${name}, which has the state before the last rollback,`
      : `snapshot ${name}, to which a rollback would go,`;
  const what =
    usable === 'no'
      ? `${which} cannot be used: ${[...blockers, ...warnings].join('; ')}`
      : `${which} is at risk: ${warnings.join('; ')}`;
  const remove = command`docker openebs snapshot rm -p ${project} ${name}`;
  const removal = advice`If you no longer need its data, delete it: ${remove}`;
  const todo = usable === 'no' ? joinAdvice([describeDataRecovery(intactParts), removal]) : '';
  return [aboutSnapshot(project, name, what, todo)];
}
