/**
 * Says for the projects of all hosts what was promised, and where that is not kept. It reads only from
 * memory, so any host can report a project whose host is down.
 */
import { few } from '../../lib/text.js';
import { parseSchedule } from '../../lib/time-schedule.js';
import type { VolumeRecords } from '../../volumes/records/volume-records.js';
import { findLongHold } from '../snapshots/front.js';
import { describeChanges } from './agreed-paths.js';
import type { ProjectExtension } from './extension.js';
import { describeFailedUpdate, describeFailure } from './health/finding.js';
import { ownerOf, type ProjectRecord, type ProjectRecords, successorOf, volumesOf } from './hosts/records.js';
import { aboutPlace, describePlace, gapOf, isLeftBehind } from './places/place.js';
import { describeLosses, findLosses } from './losses/findings.js';
import { keptUpdatesOf } from './model/kept-updates.js';
import type { Place } from './model/place.js';
import { MAX_SCHEDULED_HOLD_MS } from './snapshots/limits.js';
import { about, type Finding, wrong } from '../../lib/finding.js';
import { advice, command, onHost } from '../../lib/remedy.js';

/** One project of any host, for `status`. */
export interface ProjectReport {
  readonly name: string;
  /** The name of its host. */
  readonly host: string;
  /** Only for a stray copy, or what a move has left: the name of the host that has the project. */
  readonly realHost?: string | undefined;
  readonly hasContainers: boolean;
  readonly isProtected: boolean;
  /** Its openebs volumes. */
  readonly volumes: readonly string[];
  /** The option `snapshots` of `project protect`; missing: it is not protected, or has no volumes. */
  readonly snapshotSchedule?: string | undefined;
  /** Each update gets a snapshot. */
  readonly undoesUpdates: boolean;
  /** The keys of the places whose data a rollback does not restore. */
  readonly placesWithoutUndo: readonly string[];
  readonly isPromised: boolean;
  readonly gaps: readonly Finding[];
  readonly problems: readonly Finding[];
}

export class ProjectReports {
  readonly extensions: ProjectExtension[] = [];
  readonly #records: VolumeRecords;
  readonly #projectRecords: ProjectRecords;

  constructor(records: VolumeRecords, projectRecords: ProjectRecords) {
    this.#records = records;
    this.#projectRecords = projectRecords;
  }

  all(): ProjectReport[] {
    return this.#projectRecords.known().map((record) => this.reportOn(record));
  }

  /** Returns the records of the projects of all hosts. */
  known(): readonly ProjectRecord[] {
    return this.#projectRecords.known();
  }

  /** Returns the records of the projects that are on their own hosts, without stray copies. */
  owners(): ProjectRecord[] {
    return this.#projectRecords.known().filter((record) => this.ownerOf(record) === undefined);
  }

  /** Returns the record of the real project if this one is a stray copy. */
  ownerOf(record: ProjectRecord): ProjectRecord | undefined {
    return ownerOf(this.#records, record, this.#projectRecords.known());
  }

  /** Who has asked for no protection has no gaps. */
  reportOn(record: ProjectRecord): ProjectReport {
    const { hasContainers, name, node, places, protection } = record;
    const known = {
      name,
      host: this.#records.nodeName(node),
      hasContainers,
      isProtected: protection !== undefined,
      volumes: volumesOf(record),
      snapshotSchedule: protection?.options['snapshots'],
      undoesUpdates: keptUpdatesOf(record) > 0,
      placesWithoutUndo: places
        .filter((place) => isLeftBehind(place) && !place.isSmall)
        .map(({ key }) => key),
    };
    const located = (finding: Finding) => locate(name, known.host, finding);
    const owner = this.ownerOf(record);
    if (owner) {
      const realHost = this.#records.nodeName(owner.node);
      return {
        ...known,
        realHost,
        isPromised: false,
        gaps: [],
        problems: this.#problemsOfCopy(record, owner).map(located),
      };
    }
    const renamed = this.#renamed(record);
    if (renamed) return { ...known, isPromised: false, gaps: [], problems: [located(renamed)] };
    const reports = this.extensions.flatMap((extension) => extension.reportOn?.(record) ?? []);
    const isPromised = protection !== undefined || reports.some((report) => report.isPromised);
    const losses = findLosses(this.#records, record);
    const others = places.filter(({ key }) => !losses.some((one) => one.former && one.key === key));
    // The gap of a database says more than the loss.
    const hasOwnGap = (place: Place) => lostUndoOf(record, place)?.code === 'database-replaced';
    const shown = losses.filter(
      ({ successor }) => !places.some((one) => one.key === successor && hasOwnGap(one)),
    );
    const gaps = [
      ...others.flatMap((place) => lostUndoOf(record, place) ?? []),
      ...places.flatMap((place) => gapOf(name, place) ?? []),
      ...this.#borrowedGaps(record),
      ...reports.flatMap((one) => one.gaps),
    ];
    return {
      ...known,
      isPromised,
      gaps: isPromised ? gaps.map(located) : [],
      problems: [
        ...(protection && record.failure ? describeFailure(name, record.failure, protection.directory) : []),
        ...describeLosses(record, shown),
        ...describeFailedUpdate(name, record.failedUpdate),
        ...(isPromised ? changedPathsOf(record) : []),
        ...skippedSnapshot(record),
        ...this.#longHold(record),
        ...reports.flatMap(({ problems }) => problems),
      ].map(located),
    };
  }

  /** Compose names a project after its directory. After a rename, the former name has nothing to protect. */
  #renamed(record: ProjectRecord): Finding | null {
    const { hasContainers, name, node, places, protection } = record;
    if (protection === undefined || hasContainers || volumesOf(record).length > 0) return null;
    const lost = places.filter(({ kind, mounts }) => kind === 'borrowed volume' && mounts.length === 0);
    const successor = this.known().find(
      (other) => other.node === node && lost.some(({ source }) => volumesOf(other).includes(source)),
    );
    if (successor?.protection === undefined) return null;
    return wrong(
      'project-renamed',
      `project ${name}`,
      `its data belongs to project ${successor.name} now, but it still has its schedules`,
      advice`end them, and keep its backups: ${command`docker openebs project unprotect ${name}`}`,
    );
  }

  /** The report of a skip has the same remedy. */
  #longHold(record: ProjectRecord): Finding[] {
    const schedule = parseSchedule(record.protection?.options['snapshots'] ?? '');
    if (!schedule?.size || record.snapshotSkip !== undefined) return [];
    const volumes = volumesOf(record).flatMap((name) => this.#records.readableVolume(name) ?? []);
    const hold = findLongHold(volumes, MAX_SCHEDULED_HOLD_MS);
    const object = `project ${record.name}`;
    return hold ? [{ ...hold, key: object, object }] : [];
  }

  /** A volume keeps the label of the project that has created it, also after that one was renamed. */
  #borrowedGaps({ name, places }: ProjectRecord): Finding[] {
    const isKept = ({ source }: Place) =>
      this.known().some((other) => other.protection !== undefined && volumesOf(other).includes(source)) ||
      this.extensions.some((extension) => extension.keepsVolume?.(source) === true);
    return places
      .filter((place) => place.kind === 'borrowed volume' && isLeftBehind(place) && !isKept(place))
      .map(({ key, source }) => {
        const schedule = command`docker openebs volume update ${source} -o backup=daily:7`;
        const exclude = command`docker openebs project protect ${name} --exclude ${key}`;
        const finding = wrong(
          'gap-borrowed-volume',
          `project ${name}`,
          `it writes to volume ${source}, which another project has created, so its snapshots and backups do not have that`,
          advice`protect that project, or run "${schedule}". To leave it out: ${exclude}`,
        );
        return aboutPlace({ key }, finding);
      });
  }

  #problemsOfCopy(record: ProjectRecord, owner: ProjectRecord): Finding[] {
    const { hasContainers, name, node, protection } = record;
    const [here, there] = [this.#records.nodeName(node), this.#records.nodeName(owner.node)];
    const isSucceeded = successorOf(record, [owner]) !== undefined;
    const ifTest = isSucceeded ? `. If that restore was only a test, run this on host ${there} instead` : '';
    const stray = wrong(
      'project-stray-copy',
      `project ${name}`,
      isSucceeded
        ? `host ${there} has restored it while host ${here} was away, so the copy on host ${here} gets no backups`
        : `host ${here} has a stray copy: the project and its volumes are on host ${there}`,
      advice`on host ${here}: ${command`docker compose -p ${name} down`}${ifTest}`,
    );
    const protect = onHost(there, command`docker openebs project protect ${name}`);
    const unprotected = wrong(
      'project-protection-lost',
      `project ${name}`,
      `it was protected on host ${here}, and is not on host ${there}, where it runs now`,
      advice`on host ${there}: ${protect}`,
    );
    // After a failover, the old host removes its containers by itself.
    const isEvicted = this.extensions.some(({ failover }) => failover?.isEvictedFrom(name, node));
    return [
      ...(hasContainers && !isEvicted ? [stray] : []),
      ...(protection && !owner.protection ? [unprotected] : []),
    ];
  }
}

/** Two hosts can each have a project of one name, so the key and the remedies need the host. */
function locate(project: string, host: string, finding: Finding): Finding {
  const remedies = finding.remedies.map((remedy) => onHost(host, remedy));
  return about(
    { key: `${finding.key} on host ${host}`, application: project, host },
    { ...finding, remedies },
  );
}

/** Reports a place that `protect` has converted before, or whose database it has not seen. */
function lostUndoOf({ name, places, protection }: ProjectRecord, place: Place): Finding | null {
  const { database, isLeftOut, key, kind, source } = place;
  if (protection === undefined || isLeftOut || !['directory', 'local volume'].includes(kind)) return null;
  const { converted, kept, unconverted = [] } = protection;
  if (kept.includes(key) || unconverted.includes(key)) return null;
  const object = `project ${name}`;
  const protect = command`docker openebs project protect ${name}`;
  if (converted.includes(key)) {
    // After any `down`, Compose creates a new anonymous volume, and the former one stays.
    const back =
      key === source ? '' : `. If you miss its data, first run "docker openebs snapshot rollback -p ${name}"`;
    const what = `${describePlace(place)} is no openebs volume any more, so new snapshots lack it`;
    return aboutPlace(place, wrong('gap-replaced-volume', object, what, advice`run "${protect}"${back}`));
  }
  if (database === undefined) return null;
  const unused = places.filter((one) => converted.includes(one.key) && one.mounts.length === 0);
  if (unused.length > 0) {
    // A typo in a path or a renamed volume has this effect, and `protect` would keep the empty database.
    const undo = command`docker openebs snapshot rollback -p ${name} --keep-data`;
    const what = `it has a database in the new place ${describePlace(place)}, and no longer uses its data in ${few(unused.map(describePlace))}`;
    const todo = advice`if that is a mistake, undo the edit. If it was the last update, run "${undo}". If you wanted it: ${protect}`;
    return aboutPlace(place, wrong('database-replaced', object, what, todo, 'the new place has no undo'));
  }
  const keep = command`docker openebs project protect ${name} --keep ${key}`;
  const what = `the database in ${describePlace(place)} has no undo: a rollback would leave it as it is`;
  return aboutPlace(
    place,
    wrong('gap-new-database', object, what, advice`run "${protect}". To leave it so: ${keep}`),
  );
}

function changedPathsOf({ changedPaths, name }: ProjectRecord): Finding[] {
  if (changedPaths === undefined) return [];
  const finding = describeChanges(name, changedPaths);
  const what = `its rollbacks, its moves and the backups of its files have stopped, because ${finding.what}`;
  return [{ ...finding, what }];
}

function skippedSnapshot({ name, protection, snapshotSkip }: ProjectRecord): Finding[] {
  if (protection === undefined || snapshotSkip === undefined) return [];
  const end = command`docker openebs project protect ${name} -o snapshots=none`;
  return [
    wrong(
      'snapshot-skipped',
      `project ${name}`,
      `its scheduled snapshot was skipped at ${snapshotSkip.at}: ${snapshotSkip.reason}`,
      advice`remove the cause, or end the schedule: ${end}`,
    ),
  ];
}
