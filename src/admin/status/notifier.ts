/**
 * Notifies users when a problem of `status` begins and when it ends. Without a URL, it does nothing.
 *
 * INVARIANTS
 * - One host sends for the cluster: the first one that is alive. The record of each URL says which problems
 *   it knows, so the next host continues where a dead one has stopped.
 * - A notification is sent before it is recorded. So a crash can repeat one, but never loses one.
 * - A URL gets its problems first. Events and successes follow in a check that has no problem for it.
 * - While no host can use etcd, the first one that runs reports that, with the URLs in its cache.
 */
import { z } from 'zod';
import type { Link, RequestRoute } from '../../cluster/link/link.js';
import { maxCallsTo, type Notice } from '../../cluster/notifications/notification-call.js';
import { isReceiver, type Notifications, type Receiver } from '../../cluster/notifications/notifications.js';
import { keys } from '../../cluster/state/keys.js';
import type { RecordCache } from '../../cluster/state/record-cache.js';
import { records } from '../../cluster/state/records.js';
import { type Ctx, withDeadline } from '../../context.js';
import { runRecurring } from '../../lib/recurring.js';
import {
  type Announcement,
  changesOf,
  type Observation,
  observationShape,
  Source,
  withCurrentIds,
} from './alerts.js';
import { joinLines, plain } from '../../lib/text.js';

export interface NotifierDeps {
  readonly node: string;
  readonly notifications: Notifications;
  readonly cache: RecordCache;
  readonly link: Link;
  /** False for a host that is unavailable or stopped, or whose disk fails. */
  readonly canSend: (node: string) => boolean;
  /** Returns the problems that any host can find, or those that only this one can. */
  readonly observe: (scope: 'cluster' | 'host') => Promise<Observation>;
}

export const CHECK_MS = 15_000;
/** Every this many checks, the sender asks each host for its own problems, and pings healthchecks. */
const CHECKS_PER_MINUTE = 4;
/** An election in etcd, or a restart of its only member, is over before this many checks. */
const OUTAGE_CHECKS = 4;
const ETCD_MS = 5000;

const problemsRoute: RequestRoute<undefined, Observation> = {
  name: 'problems',
  action: 'read the problems of',
  input: z.undefined(),
  output: observationShape,
  timeoutMs: 20_000,
};

const hasEtcdRoute: RequestRoute<undefined, boolean> = {
  name: 'has-etcd',
  action: 'ask about etcd on',
  input: z.undefined(),
  output: z.boolean(),
  timeoutMs: 2 * ETCD_MS,
};

export class Notifier {
  readonly #ctx: Ctx;
  readonly #deps: NotifierDeps;
  /** Empty unless this host is the sender. */
  readonly #sources = new Map<string, Source>();
  #checks = 0;
  #checksWithoutEtcd = 0;
  /**
   * By URL: what it knows, while etcd rejects that record. Otherwise each check would repeat the messages.
   */
  readonly #unsaved = new Map<string, Announcement[]>();
  /** What this host has sent without etcd, and could not record yet. */
  readonly #unrecorded = new Map<Receiver['kind'], Announcement>();

  constructor(ctx: Ctx, deps: NotifierDeps) {
    this.#ctx = ctx;
    this.#deps = deps;
    deps.link.serveRequest(ctx, problemsRoute, () => deps.observe('host'));
    deps.link.serveRequest(ctx, hasEtcdRoute, async () => (await this.#readReceivers()) !== null);
  }

  /** Checks until the signal aborts. */
  start(): void {
    const task = { what: 'notify users of problems', every: CHECK_MS, waitsFirst: true, canWait: true };
    void runRecurring(this.#ctx, { ...task, run: () => this.check() });
  }

  async check(): Promise<void> {
    const { cache, canSend, node } = this.#deps;
    const cached = records.notification.decodeAll(cache.list(keys.notifications)).filter(isReceiver);
    const receivers = cached.length === 0 ? [] : await this.#readReceivers();
    const hadOutage = this.#checksWithoutEtcd >= OUTAGE_CHECKS || this.#unrecorded.size > 0;
    this.#checksWithoutEtcd = receivers === null ? this.#checksWithoutEtcd + 1 : 0;
    const sender = this.#nodes().find(canSend) ?? node;
    if (receivers === null || receivers.length === 0 || sender !== node) this.#sources.clear();
    if (sender !== node) this.#unsaved.clear();
    if (receivers === null) await this.#reportOutage(cached);
    else if (hadOutage) await this.#recordOutage(receivers);
    else if (receivers.length > 0 && sender === node) await this.#reportChanges(receivers);
  }

  /** Returns this host and the others, in the same order on each. */
  #nodes(): string[] {
    const { link, node } = this.#deps;
    return [node, ...link.hosts().map((host) => host.node)].toSorted();
  }

  /** Resolves to null if etcd does not answer. */
  #readReceivers(): Promise<Receiver[] | null> {
    return this.#deps.notifications.receivers(withDeadline(this.#ctx, ETCD_MS)).catch(() => null);
  }

  async #reportChanges(receivers: readonly Receiver[]): Promise<void> {
    const { canSend, link, node: self, observe } = this.#deps;
    const nodes = this.#nodes();
    this.#checks = this.#sources.size === 0 ? 0 : this.#checks + 1;
    const isNewMinute = this.#checks % CHECKS_PER_MINUTE === 0;
    for (const node of this.#sources.keys())
      if (node !== '' && !nodes.includes(node)) this.#sources.delete(node);
    for (const node of ['', ...nodes]) this.#sources.set(node, this.#sources.get(node) ?? new Source());
    const update = async (node: string, asking: Promise<Observation> | null) => {
      const observation = await asking?.catch((err: unknown) => {
        if (node === '') this.#ctx.log.warn({ err }, 'cannot read the status for notifications: retrying');
        return null;
      });
      this.#sources.get(node)?.add(observation ?? null);
    };
    const ask = (node: string) =>
      node === self || canSend(node) ? link.request(this.#ctx, node, problemsRoute, undefined) : null;
    await Promise.all([
      update('', observe('cluster')),
      ...(isNewMinute ? nodes.map((node) => update(node, ask(node))) : []),
    ]);
    await Promise.all(receivers.map((receiver) => this.#report(receiver, isNewMinute)));
  }

  async #report(receiver: Receiver, isNewMinute: boolean): Promise<void> {
    const { notifications } = this.#deps;
    const { kind, secretUrl } = receiver;
    if (notifications.isPaused(receiver)) return;
    const stored = this.#unsaved.get(secretUrl) ?? receiver.announced ?? [];
    const announced = withCurrentIds(stored, this.#sources);
    const hasNewIds = announced.some((one, index) => one !== stored[index]);
    // A check of healthchecks that stays down for a note could not report the death of this host.
    const { begun, ended, replaced } = changesOf(announced, this.#sources, kind === 'healthchecks');
    const known = new Map(announced.map((one) => [one.id, one]));
    const deliver = (notice: Notice) => notifications.deliver(this.#ctx, receiver, notice);
    for (const { id } of replaced) known.delete(id);
    const changes = [
      ...begun.map(({ id, isOutage, node, subject, text, title }) => ({
        notice: {
          outcome: isOutage ? 'outage' : 'problem',
          text,
          fields: { event: 'problem', id, subject },
        } as const,
        apply: () => known.set(id, { id, isOutage, node, subject, title }),
      })),
      ...ended.map(({ id, subject, title }) => ({
        notice: {
          outcome: 'resolved',
          text: `This has ended: ${plain(title)}`,
          fields: { id, subject },
        } as const,
        apply: () => known.delete(id),
      })),
    ];
    if (kind === 'healthchecks') {
      // It has one state, and tells its user when that changes, or when the pings stop.
      for (const { apply } of changes) apply();
      const isKnown = this.#sources.get('')?.isKnown === true;
      const isDue = changes.length > 0 || isNewMinute || this.#checks <= 1 || receiver.failure !== undefined;
      if (!isKnown) return;
      if (!isDue) return notifications.sendBacklog(this.#ctx, receiver);
      await deliver(stateOf([...known.values()]));
    } else {
      if (changes.length === 0 && !hasNewIds && !this.#unsaved.has(secretUrl))
        return notifications.sendBacklog(this.#ctx, receiver);
      for (const { apply, notice } of changes.slice(0, maxCallsTo(kind))) {
        if ((await deliver(notice)) !== null) break;
        apply();
      }
    }
    this.#unsaved.set(secretUrl, [...known.values()]);
    await notifications.record(this.#ctx, receiver, (now) => ({ ...now, announced: [...known.values()] }));
    this.#unsaved.delete(secretUrl);
  }

  async #reportOutage(receivers: readonly Receiver[]): Promise<void> {
    const { link, node: self, notifications, observe } = this.#deps;
    const uninformed = receivers.filter(
      (one) => !this.#unrecorded.has(one.kind) && !notifications.isPaused(one),
    );
    if (this.#checksWithoutEtcd < OUTAGE_CHECKS || uninformed.length === 0) return;
    const sendsInstead = async (node: string) => {
      const hasEtcd = await link.request(this.#ctx, node, hasEtcdRoute, undefined).catch(() => null);
      return hasEtcd === true || (hasEtcd === false && node < self);
    };
    if ((await Promise.all(link.hosts().map(({ node }) => sendsInstead(node)))).includes(true)) return;
    const { alerts } = await observe('cluster');
    const [worst] = alerts;
    if (worst === undefined) return;
    const { id, subject, title } = worst;
    const text = alerts.map((alert) => alert.text).join('\n\n');
    for (const receiver of uninformed) {
      const notice: Notice = { outcome: 'outage', text, fields: { event: 'problem', id, subject } };
      if ((await notifications.deliver(this.#ctx, receiver, notice)) === null)
        this.#unrecorded.set(receiver.kind, { id, isOutage: true, node: '', subject, title });
    }
  }

  /** The sender then reports the end of the outage like that of any other problem. */
  async #recordOutage(receivers: readonly Receiver[]): Promise<void> {
    for (const receiver of receivers) {
      const outage = this.#unrecorded.get(receiver.kind);
      await this.#deps.notifications.record(this.#ctx, receiver, (now) =>
        outage
          ? { ...now, announced: [...(now.announced ?? []).filter(({ id }) => id !== outage.id), outage] }
          : now,
      );
    }
    this.#unrecorded.clear();
  }
}

function stateOf(problems: readonly Announcement[]): Notice {
  return problems.length === 0
    ? { outcome: 'resolved', text: 'All is well.' }
    : { outcome: 'problem', text: joinLines(problems.map(({ title }) => title)) };
}
