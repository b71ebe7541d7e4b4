/** What a service adds to the dashboard. The page has no code of a service: it shows this data. */
import type { VolumeMessage } from '../../admin/messages.js';
import type { AdminClient } from '../clients.js';
import type { Documents } from '../status/finding.js';
import type { Layout, ProjectColumn, ProjectRow, VolumeNotes } from './messages.js';

/**
 * The handlers, by method and path: `GET /api/overview`. Each returns a JSON value, or rejects with a message
 * for the user.
 */
export type Api = Readonly<Record<string, (query: Readonly<Record<string, string>>) => Promise<unknown>>>;

export interface DashboardPart {
  readonly layout?: Partial<Layout>;
  /**
   * The handlers that its layout names. Anybody with the page's secret can call them, so none may destroy
   * data or read a key.
   */
  readonly createApi?: (admin: AdminClient) => Api;
  /** Runs for each overview, every few seconds. A failed request must not hide the rest. */
  readonly readOverview?: (admin: AdminClient, documents: Documents) => Promise<OverviewPart>;
}

export interface OverviewPart {
  readonly notesOn?: (volume: VolumeMessage) => Partial<VolumeNotes>;
  readonly projectColumn?: ProjectColumn;
  /** The texts in that column. A project or container that has no row yet gets one. */
  readonly projectTexts?: readonly ProjectText[];
}

export interface ProjectText extends Pick<ProjectRow, 'host' | 'kind' | 'name'> {
  readonly text: string;
}

/** The time limit of requests that wait for another host, or for a server. */
export const SLOW_MS = 120_000;
