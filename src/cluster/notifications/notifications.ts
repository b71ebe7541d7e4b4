/** Keeps the URLs that the plugin calls to report to its users, and calls them. */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { type Backoff, backoffMs } from '../../lib/retry.js';
import { keys } from '../state/keys.js';
import { type NotificationRecord, records } from '../state/records.js';
import type { State } from '../state/state.js';
import { changeRecord } from '../state/change-record.js';
import { unchanged } from '../state/transaction.js';
import { backlogOf, type Happening, withHappening } from './backlog.js';
import {
  callService,
  maxCallsTo,
  type Notice,
  parseNotificationUrl,
  RetryLater,
} from './notification-call.js';
import type { NotificationKind } from './notification-kinds.js';
import { plain } from '../../lib/text.js';

export interface NotificationRequest {
  readonly kind: NotificationKind;
  readonly url: string;
  readonly isForFailuresOnly: boolean;
}

/** A notification without its secret. */
export interface NotificationView {
  readonly kind: NotificationKind;
  /**
   * The host name in the URL. Missing if a restore has recorded that the former cluster had a URL, and the
   * user has not set it again.
   */
  readonly server?: string;
  readonly isForFailuresOnly: boolean;
  /** Since when and why its calls fail; missing if the last one has not. */
  readonly failure?: NotificationRecord['failure'];
}

/** A notification that has a URL. */
export type Receiver = NotificationRecord & { readonly secretUrl: string };

const BACKOFF: Backoff = { minMs: 10_000, maxMs: 300_000 };
/** A longer pause is a mistake of the server, or of a clock. */
const MAX_PAUSE_MS = 24 * 3_600_000;
const TEST: Notice = { outcome: 'test', text: 'This is a test: openebs reports its problems here.' };

/** The notifications of the cluster: one of each kind at most. */
export class Notifications {
  readonly #state: State;
  readonly #now: () => number;
  /** By URL: how its last call has ended, until its record says so. etcd may be full or unavailable. */
  readonly #unsaved = new Map<string, NotificationRecord['failure']>();

  constructor(state: State, now = () => Date.now()) {
    this.#state = state;
    this.#now = now;
  }

  /**
   * Replaces the notification of that kind. A new URL gets a test first. Returns false if nothing has
   * changed.
   * @throws `invalid_argument`; `unavailable` or `conflict` if the test fails: then nothing changes
   */
  async set(ctx: Ctx, { kind, url: text, isForFailuresOnly }: NotificationRequest): Promise<boolean> {
    const url = parseNotificationUrl(text);
    const same = (await this.receivers(ctx)).find((one) => one.kind === kind && one.secretUrl === url.href);
    if (same?.isForFailuresOnly === isForFailuresOnly) return false;
    if (same) {
      await this.record(ctx, same, (now) => ({ ...now, isForFailuresOnly, successes: undefined }));
      return true;
    }
    await callService(ctx, kind, url, TEST);
    const value = records.notification.encode({ schema: 1, kind, secretUrl: url.href, isForFailuresOnly });
    await this.#state.transact(ctx, { if: [], then: [{ put: keys.notification(kind), value }] });
    this.#unsaved.delete(url.href);
    return true;
  }

  /** @throws `not_found`; `unavailable` or `conflict` if the call fails */
  async test(ctx: Ctx, kind: string): Promise<void> {
    const receiver = (await this.receivers(ctx)).find((one) => one.kind === kind);
    if (receiver === undefined) throw missing(kind);
    const failure = await this.deliver(ctx, receiver, TEST);
    await this.record(ctx, receiver);
    if (failure) throw failure;
  }

  /**
   * Records that the former cluster had a notification of this kind, unless one exists already. Returns true
   * if the user still has to set the URL.
   */
  async noteFormer(ctx: Ctx, kind: NotificationKind): Promise<boolean> {
    const key = keys.notification(kind);
    const value = records.notification.encode({ schema: 1, kind, isForFailuresOnly: false });
    await this.#state.transact(ctx, { if: [unchanged(key, null)], then: [{ put: key, value }] });
    return (await this.list(ctx)).some((one) => one.kind === kind && one.server === undefined);
  }

  /** @throws `not_found` */
  async remove(ctx: Ctx, kind: string): Promise<void> {
    const key = keys.notification(kind);
    if ((await this.#state.get(ctx, key)) === null) throw missing(kind);
    await this.#state.transact(ctx, { if: [], then: [{ delete: key }] });
  }

  async list(ctx: Ctx): Promise<NotificationView[]> {
    const { entries } = await this.#state.range(ctx, keys.notifications);
    return records.notification.decodeAll(entries).map(({ kind, secretUrl, isForFailuresOnly, failure }) => {
      const server = secretUrl === undefined ? {} : { server: new URL(secretUrl).host };
      return { kind, ...server, isForFailuresOnly, failure };
    });
  }

  async receivers(ctx: Ctx): Promise<Receiver[]> {
    const { entries } = await this.#state.range(ctx, keys.notifications);
    return records.notification.decodeAll(entries).filter(isReceiver);
  }

  /**
   * Tells all URLs of an event at once, if they accept it. Otherwise, and for a success, it goes to their
   * backlog. admin/status/notifier.ts sends that, and the problems. Rejects only if shared state is
   * unavailable.
   */
  async send(ctx: Ctx, happening: Happening): Promise<void> {
    const notice = { ...happening, text: plain(happening.text) };
    const isSuccess = notice.outcome === 'success';
    const sendTo = async (receiver: Receiver) => {
      const mustWait = isSuccess || this.isPaused(receiver) || (receiver.queue ?? []).length > 0;
      const isDelivered = !mustWait && (await this.deliver(ctx, receiver, notice)) === null;
      await this.record(ctx, receiver, (now) => (isDelivered ? now : withHappening(now, notice)));
    };
    const all = await this.receivers(ctx);
    await Promise.all(all.filter((one) => !isSuccess || !one.isForFailuresOnly).map(sendTo));
  }

  /** Sends a part of what `send` has left. Call it only while no problem waits for this URL. */
  async sendBacklog(ctx: Ctx, receiver: Receiver): Promise<void> {
    // While etcd rejects the record, each call would repeat the same notices.
    if (this.#unsaved.has(receiver.secretUrl)) return this.record(ctx, receiver);
    for (const { afterwards, notice } of backlogOf(receiver, this.#now()).slice(
      0,
      maxCallsTo(receiver.kind),
    )) {
      const isDelivered = (await this.deliver(ctx, receiver, notice)) === null;
      await this.record(ctx, receiver, (now) => afterwards(now, isDelivered));
      if (!isDelivered) return;
    }
  }

  /** True while a URL must not be called, because its last call has failed. Only a test may call it then. */
  isPaused(receiver: Receiver): boolean {
    const leftMs = Date.parse(this.#failureOf(receiver)?.retryAt ?? '') - this.#now();
    return leftMs > 0 && leftMs <= MAX_PAUSE_MS;
  }

  /** Calls one URL once, also without shared state. Resolves to the error if that fails, and else to null. */
  async deliver(ctx: Ctx, receiver: Receiver, notice: Notice): Promise<AppError | null> {
    const { kind, secretUrl } = receiver;
    try {
      await callService(ctx, kind, new URL(secretUrl), notice);
      this.#unsaved.set(secretUrl, undefined);
      return null;
    } catch (reason) {
      ctx.signal.throwIfAborted();
      const error = AppError.from(reason);
      const former = this.#failureOf(receiver);
      if (error.message !== former?.reason)
        ctx.log.warn({ kind, reason: error.message }, 'cannot send a notification');
      this.#unsaved.set(secretUrl, failureAfter(former, error, this.#now()));
      return error;
    }
  }

  /** Records how the last call has ended, and a change, unless the user has set another URL meanwhile. */
  async record(
    ctx: Ctx,
    { kind, secretUrl }: Receiver,
    change = (now: NotificationRecord) => now,
  ): Promise<void> {
    const place = { state: this.#state, key: keys.notification(kind), codec: records.notification };
    await changeRecord(ctx, place, (now) => {
      if (now?.secretUrl !== secretUrl) return now;
      const changed = { ...change(now), failure: this.#failureOf({ ...now, secretUrl }) };
      return JSON.stringify(changed) === JSON.stringify(now) ? now : changed;
    });
    this.#unsaved.delete(secretUrl);
  }

  #failureOf({ failure, secretUrl }: Receiver): NotificationRecord['failure'] {
    return this.#unsaved.has(secretUrl) ? this.#unsaved.get(secretUrl) : failure;
  }
}

/** Each failure in a row doubles the pause, unless the server asks for a longer one. */
function failureAfter(
  former: NotificationRecord['failure'],
  error: AppError,
  nowMs: number,
): NotificationRecord['failure'] {
  const count = (former?.count ?? 0) + 1;
  const askedMs = error instanceof RetryLater ? Math.min(error.pauseMs, MAX_PAUSE_MS) : 0;
  return {
    at: former?.reason === error.message ? former.at : new Date(nowMs).toISOString(),
    reason: error.message,
    count,
    retryAt: new Date(nowMs + Math.max(backoffMs(BACKOFF, count), askedMs)).toISOString(),
  };
}

export function isReceiver(record: NotificationRecord): record is Receiver {
  return record.secretUrl !== undefined;
}

function missing(kind: string): AppError {
  return new AppError('not_found', `no URL is set for ${kind}: "docker openebs notify ls" lists all`);
}
