/** Keeps the URLs that the plugin calls to report to its users, and calls them. */
import type { Ctx } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import type { NotificationKind } from './notification-kinds.js';
import { sleep } from '../../lib/sleep.js';
import { keys } from '../state/keys.js';
import { type NotificationRecord, records } from '../state/records.js';
import type { Entry, State } from '../state/state.js';
import { unchanged } from '../state/transaction.js';
import { callService, type Notice, parseNotificationUrl } from './notification-call.js';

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
  /** When and why the last call has failed; missing if it has not. */
  readonly failure?: NotificationRecord['failure'];
}

const RETRY_PAUSES_MS = [1000, 5000];

/** The notifications of the cluster: one of each kind at most. */
export class Notifications {
  readonly #state: Pick<State, 'get' | 'range' | 'transact'>;
  readonly #retryPausesMs: readonly number[];

  constructor(state: Pick<State, 'get' | 'range' | 'transact'>, retryPausesMs = RETRY_PAUSES_MS) {
    this.#state = state;
    this.#retryPausesMs = retryPausesMs;
  }

  /**
   * Sends a test to the URL, and then replaces the notification of that kind.
   * @throws `invalid_argument`; `unavailable` or `conflict` if the test fails: then nothing changes
   */
  async set(ctx: Ctx, { kind, url: text, isForFailuresOnly }: NotificationRequest): Promise<void> {
    const url = parseNotificationUrl(text);
    if (kind === 'healthchecks' && isForFailuresOnly)
      throw new AppError(
        'invalid_argument',
        'healthchecks needs the successes too, because it warns when they stop: leave out --failures-only',
      );
    const test = 'This is a test: openebs will report its backups here.';
    await callService(ctx, kind, url, { outcome: 'test', text: test, otherProblems: [] });
    const value = records.notification.encode({ schema: 1, kind, secretUrl: url.href, isForFailuresOnly });
    await this.#state.transact(ctx, { if: [], then: [{ put: keys.notification(kind), value }] });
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
    if ((await this.#state.get(ctx, key)) === null)
      throw new AppError(
        'not_found',
        `no URL is set for ${kind}: "docker openebs backup notify ls" lists all`,
      );
    await this.#state.transact(ctx, { if: [], then: [{ delete: key }] });
  }

  async list(ctx: Ctx): Promise<NotificationView[]> {
    const { entries } = await this.#state.range(ctx, keys.notifications);
    return records.notification.decodeAll(entries).map(({ kind, secretUrl, isForFailuresOnly, failure }) => {
      const server = secretUrl === undefined ? {} : { server: new URL(secretUrl).host };
      return { kind, ...server, isForFailuresOnly, failure };
    });
  }

  /**
   * Calls all URLs. A call that fails is recorded, for `status`. Rejects only if shared state is unavailable.
   */
  async send(ctx: Ctx, notice: Notice): Promise<void> {
    const { entries } = await this.#state.range(ctx, keys.notifications);
    await Promise.all(entries.map((entry) => this.#sendTo(ctx, entry, notice)));
  }

  async #sendTo(ctx: Ctx, entry: Entry, notice: Notice): Promise<void> {
    const notification = records.notification.decodeOrNull(entry);
    if (notification?.secretUrl === undefined) return;
    if (notification.isForFailuresOnly && notice.outcome === 'success') return;
    let failure: NotificationRecord['failure'];
    try {
      await this.#callWithRetries(ctx, notification.kind, new URL(notification.secretUrl), notice);
    } catch (reason) {
      ctx.signal.throwIfAborted();
      failure = { at: new Date().toISOString(), reason: AppError.from(reason).message };
      ctx.log.warn({ kind: notification.kind, reason: failure.reason }, 'cannot send a notification');
    }
    if (failure === undefined && notification.failure === undefined) return;
    // If the record has changed meanwhile, it is about another URL or a later call.
    const value = records.notification.encode({ ...notification, failure });
    await this.#state.transact(ctx, { if: [unchanged(entry.key, entry)], then: [{ put: entry.key, value }] });
  }

  async #callWithRetries(ctx: Ctx, kind: NotificationKind, url: URL, notice: Notice): Promise<void> {
    const call = () => callService(ctx, kind, url, notice);
    for (const pauseMs of this.#retryPausesMs) {
      try {
        await call();
        return;
      } catch (reason) {
        if (!hasCode(reason, 'unavailable')) throw reason;
      }
      await sleep(pauseMs, ctx.signal);
    }
    await call();
  }
}
