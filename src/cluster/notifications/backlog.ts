/**
 * What a URL still has to get besides problems: events that it has not accepted, and successes. Services
 * limit their messages, the public ntfy to 250 a day, so all successes of an hour share one. The code here
 * only computes.
 */
import { randomUUID } from 'node:crypto';
import type { NotificationRecord } from '../state/records.js';
import { type Notice, shortened } from './notification-call.js';

/** Something that has happened, and has no end. */
export type Happening = Notice & { readonly outcome: 'event' | 'warning' | 'success' };

/** A notice that is due, and how the record changes after the call. */
export interface Due {
  readonly notice: Notice;
  readonly afterwards: (record: NotificationRecord, isDelivered: boolean) => NotificationRecord;
}

const SUMMARY_EVERY_MS = 3_600_000;
/** These keep the record small. */
const MAX_ENTRIES = 20;
const MAX_EVENT_LENGTH = 2000;
const MAX_SUCCESS_LENGTH = 200;

export function withHappening(
  record: NotificationRecord,
  { fields, outcome, text }: Happening,
): NotificationRecord {
  if (outcome !== 'success') {
    const event = { id: randomUUID(), outcome, text: shortened(text, MAX_EVENT_LENGTH), fields };
    return { ...record, queue: [...(record.queue ?? []), event].slice(-MAX_ENTRIES) };
  }
  const { count = 0, texts = [] } = record.successes ?? {};
  const all = [...texts, shortened(text, MAX_SUCCESS_LENGTH)];
  return { ...record, successes: { count: count + 1, texts: all.slice(-MAX_ENTRIES) } };
}

/** Returns the events in their order, and then the summary of successes if its time has come. */
export function backlogOf({ queue = [], successes, summarizedAt }: NotificationRecord, nowMs: number): Due[] {
  const events = queue.map(({ id, fields = {}, ...notice }): Due => ({
    notice: { ...notice, fields },
    afterwards: (record, isDelivered) =>
      isDelivered ? { ...record, queue: record.queue?.filter((one) => one.id !== id) } : record,
  }));
  // The time is in the future if the clock was set back.
  const isRecent =
    summarizedAt !== undefined && Math.abs(nowMs - Date.parse(summarizedAt)) < SUMMARY_EVERY_MS;
  return successes === undefined || isRecent ? events : [...events, summaryOf(successes, nowMs)];
}

function summaryOf({ count, texts }: NonNullable<NotificationRecord['successes']>, nowMs: number): Due {
  const more =
    count > texts.length ? [`${String(count - texts.length)} earlier ones have succeeded too.`] : [];
  return {
    notice: { outcome: 'success', text: [...texts, ...more].join('\n') },
    afterwards(record, isDelivered) {
      // A summary that fails also waits for an hour: its retries would use up the calls that problems need.
      const tried = { ...record, summarizedAt: new Date(nowMs).toISOString() };
      if (!isDelivered) return tried;
      const newer = (record.successes?.count ?? 0) - count;
      const rest =
        newer > 0 ? { count: newer, texts: record.successes?.texts.slice(-newer) ?? [] } : undefined;
      return { ...tried, successes: rest };
    },
  };
}
