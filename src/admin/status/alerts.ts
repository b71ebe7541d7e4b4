/** Decides which problems have begun and ended. The code here only computes. */
import { createHash } from 'node:crypto';
import { z } from 'zod';
import type { NotificationRecord } from '../../cluster/state/records.js';
import type { Finding } from './finding.js';
import { leadOf, type Problem } from './problems.js';
import { joinLines, plain } from '../../lib/text.js';

/** A problem of which a receiver knows. */
export type Announcement = NonNullable<NotificationRecord['announced']>[number];

const MAX_TITLE_LENGTH = 300;
const MAX_TEXT_LENGTH = 2000;
const MAX_ALERTS = 100;

const alertShape = z.object({
  id: z.string().max(64),
  /** The application, or else the volumes, or else the object. */
  subject: z.string().max(MAX_TITLE_LENGTH),
  title: z.string().max(MAX_TITLE_LENGTH),
  text: z.string().max(MAX_TEXT_LENGTH),
  isOutage: z.boolean(),
});

/** A problem, as a notification tells it. */
export type Alert = z.infer<typeof alertShape>;

export const observationShape = z.object({
  /** The worst first. */
  alerts: z.array(alertShape).max(MAX_ALERTS),
  /** The IDs of all findings. One that has become a note, or the consequence of another, has not ended. */
  present: z.array(z.string()),
  /** Those of `present` that are notes. */
  notes: z.array(z.string()).optional(),
  /** The subjects of the problems and their consequences. */
  subjects: z.array(z.string()).optional(),
  /** False if a request has failed, so that problems may be missing. */
  isComplete: z.boolean(),
});

/** What one check has found. */
export type Observation = z.infer<typeof observationShape>;

/** @param host the name of the host that has found them */
export function observationOf(problems: readonly Problem[], host: string, isComplete: boolean): Observation {
  const alerts = problems
    .filter(({ level }) => level === 'wrong')
    .slice(0, MAX_ALERTS)
    .map((problem): Alert => {
      const { down, isLocal, meanwhile, object, todo, what } = problem;
      const cause = `${isLocal ? `on host ${host}, ` : ''}${object}: ${what}`;
      const lead = leadOf(problem);
      const lines = [
        ...(lead === '' ? [cause] : [lead, `Cause: ${cause}`]),
        meanwhile && `Meanwhile: ${meanwhile}`,
        todo && `To do: ${todo}`,
        `Reported by host ${host}.`,
      ];
      return {
        id: idOf(problem, host),
        subject: subjectOf(problem),
        title: plain(cause).slice(0, MAX_TITLE_LENGTH),
        text: joinLines(lines.filter(Boolean)).slice(0, MAX_TEXT_LENGTH),
        isOutage: down.length > 0,
      };
    });
  const findings = problems.flatMap((problem) => [problem, ...problem.consequences]);
  const idsOf = (some: readonly Finding[]) => some.map((finding) => idOf(finding, host));
  const notes = problems.filter(({ isRestart, level }) => level === 'note' && !isRestart);
  const subjects = findings.filter(({ level }) => level === 'wrong').map(subjectOf);
  return { alerts, present: idsOf(findings), notes: idsOf(notes), subjects, isComplete };
}

function subjectOf({ application, host, object, volumes = [] }: Finding): string {
  const isAboutVolumes = host === undefined && volumes.length > 0;
  const subject =
    application ?? (isAboutVolumes ? volumes.map((name) => `volume ${name}`).join(', ') : object);
  return subject.slice(0, MAX_TITLE_LENGTH);
}

/** Recognizes a problem in the next check. A key can be longer than an ID may be, so this takes its hash. */
function idOf({ code, isLocal, key }: Finding, host: string): string {
  const hash = createHash('sha256').update(`${isLocal ? host : ''}\n${key}`);
  return `${code}:${hash.digest('hex').slice(0, 16)}`;
}

function currentIdOf({ currentId, id }: Announcement): string {
  return currentId ?? id;
}

/** A host that is not upgraded yet reports IDs without a code. */
function hasCode(id: string): boolean {
  return id.includes(':');
}

/**
 * Ties each announcement of an earlier version to a problem of its subject. So an upgrade sends no message,
 * and the end of the problem has the ID that the receiver knows.
 */
export function withCurrentIds(
  announced: readonly Announcement[],
  sources: ReadonlyMap<string, Source>,
): Announcement[] {
  const taken = new Set(announced.map(currentIdOf));
  return announced.map((one) => {
    if (hasCode(currentIdOf(one))) return one;
    const candidates = (sources.get(one.node)?.lasting() ?? []).filter(
      ({ id, subject }) => hasCode(id) && subject === one.subject && !taken.has(id),
    );
    const alert = candidates.find(({ isOutage }) => isOutage === one.isOutage) ?? candidates[0];
    if (alert === undefined) return one;
    taken.add(alert.id);
    return { ...one, currentId: alert.id, title: alert.title };
  });
}

/** The last two observations of the cluster, or of what only one host can find. */
export class Source {
  #last: Observation[] = [];

  /** @param observation null if the check has failed */
  add(observation: Observation | null): void {
    this.#last = observation === null ? [] : [...this.#last.slice(-1), observation];
  }

  /** Returns the problems that both checks have found. Shorter ones heal by themselves. */
  lasting(): Alert[] {
    const [earlier, later] = this.#last;
    return later?.alerts.filter(({ id }) => earlier?.alerts.some((one) => one.id === id)) ?? [];
  }

  /** False until two checks in a row have succeeded. */
  get isKnown(): boolean {
    return this.#last.length === 2;
  }

  /** @param endsAsNote a problem that has become a note counts as ended */
  hasEnded(announcement: Announcement, endsAsNote = false): boolean {
    const id = currentIdOf(announcement);
    const isOver = ({ alerts, notes = [], present, subjects = [] }: Observation) => {
      // Its problem may be there with a new ID, but not as a lasting alert that `withCurrentIds` could take.
      if (!hasCode(id) && subjects.includes(announcement.subject)) return false;
      return (
        !present.includes(id) || (endsAsNote && notes.includes(id) && !alerts.some((one) => one.id === id))
      );
    };
    return this.isKnown && this.#last.every((one) => one.isComplete && isOver(one));
  }
}

export interface Changes {
  /** Also those that have become an outage. */
  readonly begun: readonly (Alert & Announcement)[];
  readonly ended: readonly Announcement[];
  /** They have ended, but their subject has another problem. So their end sends no notification. */
  readonly replaced: readonly Announcement[];
}

/**
 * Compares what a receiver knows with what the checks have found.
 * @param sources by node ID, or by '' for the cluster. The problems of any other node have ended
 * @param endsAsNote as for `Source.hasEnded`
 */
export function changesOf(
  announced: readonly Announcement[],
  sources: ReadonlyMap<string, Source>,
  endsAsNote = false,
): Changes {
  const lasting = [...sources].flatMap(([node, source]) => source.lasting().map((one) => ({ ...one, node })));
  const distinct = lasting.filter((one) => lasting.find(({ id }) => id === one.id) === one);
  const begun = distinct.filter(
    ({ id, isOutage }) => !announced.some((one) => currentIdOf(one) === id && (one.isOutage || !isOutage)),
  );
  const over = announced.filter((one) => sources.get(one.node)?.hasEnded(one, endsAsNote) ?? true);
  const replaced = over.filter(({ subject }) =>
    begun.some((one) => one.subject.split(', ').some((part) => subject.split(', ').includes(part))),
  );
  return {
    begun: begun.slice(0, Math.max(0, MAX_ALERTS - announced.length)),
    ended: over.filter((one) => !replaced.includes(one)),
    replaced,
  };
}
