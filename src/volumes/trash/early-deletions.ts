/**
 * Tells users about each volume that the plugin has purged before its time: with a record for `status`, an
 * event and a notification.
 *
 * A pool purges also while etcd is unavailable. So a report waits in a file of this host until it is
 * delivered. A kill can repeat the event and the notification.
 */
import { z } from 'zod';
import { type Ctx, withDeadline } from '../../context.js';
import type { OwnEvents } from '../../docker/own-events.js';
import { Format } from '../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../lib/formats/json-file.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { formatSize } from '../../lib/size.js';
import { type EarlyDeletion, earlyDeletionShape } from '../../cluster/state/records.js';
import type { TrashRecords } from '../records/trash-records.js';

/** Where the reports go, besides shared state. */
export interface Announcer {
  readonly events: OwnEvents;
  /** Calls the URLs that the user has set. Rejects if a later call should be tried. */
  notify(ctx: Ctx, text: string): Promise<void>;
}

const DELIVERY_MS = 60_000;

export const reportsFormat = new Format(
  'purge reports',
  z.object({ deletions: z.array(earlyDeletionShape) }),
);

/** Says in one sentence what was deleted, when and why. */
export function describeEarlyDeletion({ name, host, allocatedBytes, purgedAt, why }: EarlyDeletion): string {
  return `host ${host} purged the removed volume ${name} (${formatSize(allocatedBytes)}) from the trash before its time, at ${purgedAt}: ${why}`;
}

export class EarlyDeletions {
  readonly #records: TrashRecords;
  readonly #file: string;
  /** What is not delivered yet, by volume ID. */
  readonly #pending = new Map<string, EarlyDeletion>();
  /** No write of the file waits for a delivery. */
  readonly #locks = new KeyedMutex();
  #loading: Promise<void> | null = null;
  #target: { readonly ctx: Ctx; readonly announcer: Announcer } | null = null;

  /** @param file keeps the reports that are not delivered yet */
  constructor(records: TrashRecords, file: string) {
    this.#records = records;
    this.#file = file;
  }

  /** Delivers reports until the signal aborts. Before this call, they only wait. */
  start(ctx: Ctx, announcer: Announcer): void {
    this.#target = { ctx, announcer };
  }

  /**
   * Saves a report, and delivers it in the background. Ignores a second one about the same volume. Never
   * rejects.
   */
  async report(ctx: Ctx, deletion: EarlyDeletion): Promise<void> {
    const { volumeId } = deletion;
    await this.#load();
    const isRecorded = this.#records.earlyDeletions().some((one) => one.volumeId === volumeId);
    if (isRecorded || this.#pending.has(volumeId)) return;
    this.#pending.set(volumeId, deletion);
    await this.#save(ctx);
    void this.deliver();
  }

  /** Delivers the reports that wait. Call it regularly. Never rejects: the next call retries. */
  async deliver(): Promise<void> {
    if (this.#target === null) return;
    const { announcer } = this.#target;
    await this.#load();
    if (this.#pending.size === 0) return;
    const ctx = withDeadline(this.#target.ctx, DELIVERY_MS);
    await this.#locks
      .run('delivery', ctx.signal, () => this.#deliver(ctx, announcer))
      .catch((err: unknown) => {
        ctx.log.debug({ err }, 'cannot report a purge yet: retrying');
      });
  }

  async #deliver(ctx: Ctx, announcer: Announcer): Promise<void> {
    const deletions = [...this.#pending.values()];
    if (deletions.length === 0) return;
    // A file that is still being written would come after the delivery, and a restart would repeat that.
    await this.#locks.run('file', ctx.signal, () => Promise.resolve());
    for (const deletion of deletions) await this.#records.addEarlyDeletion(ctx, deletion);
    await announcer.notify(
      ctx,
      deletions.map((one) => `Data was deleted: ${describeEarlyDeletion(one)}.`).join(' '),
    );
    for (const { volumeId, name, pool, why } of deletions) {
      const attributes = { id: volumeId, pool, reason: why };
      announcer.events.note({ type: 'volume', action: 'purge', actorId: name, attributes });
      this.#pending.delete(volumeId);
    }
    await this.#save(ctx);
  }

  #load(): Promise<void> {
    const read = async () => {
      const saved = await readJsonFile(this.#file, reportsFormat, `${this.#file} is damaged`).catch(
        () => null,
      );
      for (const deletion of saved?.deletions ?? []) this.#pending.set(deletion.volumeId, deletion);
    };
    return (this.#loading ??= read());
  }

  /** On a full disk, the reports wait only in memory. */
  async #save(ctx: Ctx): Promise<void> {
    const write = () => {
      const deletions = [...this.#pending.values()];
      return writeJsonFile(this.#file, reportsFormat, deletions.length > 0 ? { deletions } : null);
    };
    await this.#locks.run('file', ctx.signal, write).catch((err: unknown) => {
      ctx.log.debug({ err }, 'cannot save the reports about purges');
    });
  }
}
