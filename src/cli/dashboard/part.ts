/** What a service adds to the dashboard. The page has no code of a service: it shows this data. */
import type { VolumeMessage } from '../../admin/messages.js';
import type { AdminClient } from '../../admin/client.js';
import type { Status } from '../../admin/status/finding.js';
import type { Application } from '../../cluster/inventory/applications.js';
import { count } from '../../lib/text.js';
import { parseSchedule } from '../../lib/time-schedule.js';
import type {
  ApplicationRow,
  Cell,
  Layout,
  Query,
  RunButton,
  ShownCommand,
  VolumeNotes,
} from './messages.js';
import type { ApplicationFacts } from '../application-facts.js';
import type { Finding } from '../../lib/finding.js';

/**
 * The handlers, by method and path: `GET /api/overview`. Each returns a JSON value or a Buffer, or rejects
 * with a message for the user.
 */
export type Api = Readonly<Record<string, (query: Query) => Promise<unknown>>>;

export interface DashboardPart {
  readonly layout?: Partial<Layout>;
  /**
   * The handlers that its layout names. Anybody with the page's secret can call them, so none may destroy
   * data or read a key. A handler replaces that of an earlier service with the same path.
   */
  readonly createApi?: (admin: AdminClient) => Api;
  /**
   * Runs for each overview, every few seconds, and for `status` without root. A failed request must not hide
   * the rest.
   */
  readonly readOverview?: (admin: AdminClient, status: Status) => Promise<OverviewPart>;
}

export interface OverviewPart {
  readonly notesOn?: (volume: VolumeMessage) => Partial<VolumeNotes>;
  /** Its texts replace those of an earlier service with the same title. */
  readonly notesOnApplication?: (
    application: KnownApplication,
    volumes: readonly VolumeMessage[],
  ) => ApplicationNotes;
  /**
   * Applications that users expect to see although the inventory may lack them, such as a stopped project.
   */
  readonly unlisted?: readonly UnlistedApplication[];
  /** Applications that the inventory may still have although they have left that host. */
  readonly outdated?: readonly KnownApplication[];
}

export interface UnlistedApplication extends KnownApplication, Pick<Application, 'state' | 'volumes'> {}

export type KnownApplication = Pick<ApplicationRow, 'host' | 'kind' | 'name'>;

export interface ApplicationNotes {
  /** True if the service keeps copies of its data by itself. */
  readonly hasSafeguard?: boolean;
  /** Its fields replace those of an earlier service. */
  readonly facts?: ApplicationFacts;
  /** By the title in `Layout.safeguards`. */
  readonly safeguards?: Readonly<Record<string, Cell>>;
  readonly gaps?: readonly Finding[];
  readonly runs?: readonly RunButton[];
  readonly commands?: readonly ShownCommand[];
  /** See `SubjectState`. */
  readonly disabled?: Readonly<Record<string, string>>;
}

/** Returns the volumes of a request for a `History`. */
export function volumesIn({ volumes = '' }: Readonly<Record<string, string>>): string[] {
  return volumes.split(',').filter(Boolean);
}

/** Returns the oldest time, or undefined if one is missing. */
export function oldestOf(times: readonly (string | undefined)[]): string | undefined {
  return times.includes(undefined) ? undefined : times.toSorted()[0];
}

/** For example `1 of 2 volumes`. */
export function shareOfVolumes(some: readonly unknown[], all: readonly unknown[]): string {
  return `${String(some.length)} of ${count(all.length, 'volume')}`;
}

/** Turns `hourly:24,daily:7` into `hourly, daily`. Empty if there is no schedule. */
export function periodsOf(schedule = ''): string {
  return [...(parseSchedule(schedule)?.keys() ?? [])].join(', ');
}

/** Returns the first of the schedules of some volumes, or null if a volume has none. */
export function scheduleOfAll(schedules: readonly (string | undefined)[]): string | null {
  return schedules.every((schedule) => periodsOf(schedule) !== '') ? (schedules[0] ?? null) : null;
}

/** The time limit of requests that wait for another host, or for a server. */
export const SLOW_MS = 120_000;
