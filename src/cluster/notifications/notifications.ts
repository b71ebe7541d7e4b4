/** Keeps the URLs that the plugin calls to report to its users, and calls them. */
import { isDeepStrictEqual } from 'node:util';
import type { Ctx } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { sleep } from '../../lib/sleep.js';
import { keys } from '../state/keys.js';
import { type NotificationRecord, records } from '../state/records.js';
import type { State } from '../state/state.js';
import { unchanged } from '../state/transaction.js';
import { callService, type Notice, parseNotificationUrl } from './notification-call.js';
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

const RETRY_PAUSES_MS = [1000, 5000];
const TEST: Notice = { outcome: 'test', text: 'This is a test: openebs reports its problems here.' };

/** The notifications of the cluster: one of each kind at most. */
export class Notifications {
  readonly #state: State;
  readonly #retryPausesMs: readonly number[];

  constructor(state: State, retryPausesMs = RETRY_PAUSES_MS) {
    this.#state = state;
    this.#retryPausesMs = retryPausesMs;
  }

  /**
   * Sends a test to the URL, and then replaces the notification of that kind.
   * @throws `invalid_argument`; `unavailable` or `conflict` if the test fails: then nothing changes
   */
  async set(ctx: Ctx, { kind, url: text, isForFailuresOnly }: NotificationRequest): Promise<void> {
    const url = parseNotificationUrl(text);
    await callService(ctx, kind, url, TEST);
    const value = records.notification.encode({ schema: 1, kind, secretUrl: url.href, isForFailuresOnly });
    await this.#state.transact(ctx, { if: [], then: [{ put: keys.notification(kind), value }] });
  }

  /** @throws `not_found`; `unavailable` or `conflict` if the call fails */
  async test(ctx: Ctx, kind: string): Promise<void> {
    const receiver = (await this.receivers(ctx)).find((one) => one.kind === kind);
    if (receiver === undefined) throw missing(kind);
    const failure = await this.deliver(ctx, receiver, TEST, []);
    await this.record(ctx, receiver, failure);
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
   * Tells all URLs of an event. Problems are no events: admin/status/notifier.ts reports them. A call that
   * fails is recorded, for `status`. Rejects only if shared state is unavailable.
   */
  async send(ctx: Ctx, notice: Notice): Promise<void> {
    const inOneLine = { ...notice, text: plain(notice.text) };
    const all = await this.receivers(ctx);
    const wanting = all.filter((one) => notice.outcome !== 'success' || !one.isForFailuresOnly);
    await Promise.all(
      wanting.map(async (one) => this.record(ctx, one, await this.deliver(ctx, one, inOneLine))),
    );
  }

  /** Calls one URL, also without shared state. Resolves to the error if that fails, and else to null. */
  async deliver(
    ctx: Ctx,
    receiver: Receiver,
    notice: Notice,
    retryPausesMs = this.#retryPausesMs,
  ): Promise<AppError | null> {
    try {
      await callService(ctx, receiver.kind, new URL(receiver.secretUrl), notice);
      return null;
    } catch (reason) {
      ctx.signal.throwIfAborted();
      const [pauseMs, ...later] = retryPausesMs;
      if (pauseMs === undefined || !hasCode(reason, 'unavailable')) return AppError.from(reason);
      await sleep(pauseMs, ctx.signal);
      return this.deliver(ctx, receiver, notice, later);
    }
  }

  /**
   * Records how the last call has ended, unless the user has set another URL meanwhile.
   * @param change returns the problems that the receiver now knows
   */
  async record(
    ctx: Ctx,
    { kind, secretUrl }: Receiver,
    error: AppError | null,
    change = (announced: NotificationRecord['announced']) => announced,
  ): Promise<void> {
    const key = keys.notification(kind);
    for (;;) {
      const entry = await this.#state.get(ctx, key);
      const now = entry && records.notification.decodeOrNull(entry);
      if (now?.secretUrl !== secretUrl) return;
      const isNew = error !== null && error.message !== now.failure?.reason;
      if (isNew) ctx.log.warn({ kind, reason: error.message }, 'cannot send a notification');
      const known = error === null ? undefined : now.failure;
      const failure = isNew ? { at: new Date().toISOString(), reason: error.message } : known;
      const announced = change(now.announced);
      if (isDeepStrictEqual([failure, announced ?? []], [now.failure, now.announced ?? []])) return;
      const value = records.notification.encode({ ...now, failure, announced });
      const { ok } = await this.#state.transact(ctx, {
        if: [unchanged(key, entry)],
        then: [{ put: key, value }],
      });
      if (ok) return;
    }
  }
}

export function isReceiver(record: NotificationRecord): record is Receiver {
  return record.secretUrl !== undefined;
}

function missing(kind: string): AppError {
  return new AppError('not_found', `no URL is set for ${kind}: "docker openebs notify ls" lists all`);
}
