/** The record of one suspension, in memory and in its file. */
import type { Ctx } from '../../context.js';
import type { OwnEvents } from '../../docker/own-events.js';
import { AppError } from '../../errors.js';
import {
  EMPTY_RECORD,
  type SuspendedContainer,
  type SuspensionFiles,
  type SuspensionRecord,
} from './files.js';
import type { ActionOf } from '../../docker/event-names.js';

interface StoredDeps {
  readonly events: OwnEvents;
  readonly files: SuspensionFiles;
}

export class StoredSuspension {
  readonly #deps: StoredDeps;
  readonly #operation: string;
  #record: SuspensionRecord;
  #hasFile: boolean;

  /** @param record null for a new suspension */
  constructor(deps: StoredDeps, operation: string, record: SuspensionRecord | null) {
    this.#deps = deps;
    this.#operation = operation;
    this.#record = record ?? EMPTY_RECORD;
    this.#hasFile = record !== null;
  }

  get record(): SuspensionRecord {
    return this.#record;
  }

  get hasFile(): boolean {
    return this.#hasFile;
  }

  async remove(): Promise<void> {
    await this.#deps.files.remove(this.#operation);
    this.#record = EMPTY_RECORD;
    this.#hasFile = false;
  }

  /** Throws if the write fails. For changes that must be on the disk before they take effect. */
  async commit(changes: Partial<SuspensionRecord>): Promise<void> {
    const record = { ...this.#record, ...changes };
    await this.#deps.files.write(this.#operation, record).catch((reason: unknown) => {
      throw AppError.from(reason, 'internal', 'cannot record which containers it stops');
    });
    this.#record = record;
    this.#hasFile = true;
  }

  /** Only logs a failed write. For changes that the next process can derive again. */
  async update(ctx: Ctx, changes: Partial<SuspensionRecord>): Promise<void> {
    this.#record = { ...this.#record, ...changes };
    await this.#deps.files.write(this.#operation, this.#record).catch((err: unknown) => {
      ctx.log.warn({ operation: this.#operation, err }, 'cannot update the record of suspended containers');
    });
  }

  change(ctx: Ctx, { id }: SuspendedContainer, changes: Partial<SuspendedContainer>): Promise<void> {
    const containers = this.#record.containers.map((one) => (one.id === id ? { ...one, ...changes } : one));
    return this.update(ctx, { containers });
  }

  async drop(ctx: Ctx, dropped: readonly SuspendedContainer[]): Promise<void> {
    const containers = this.#record.containers.filter(({ id }) => dropped.every((one) => one.id !== id));
    if (dropped.length > 0) await this.update(ctx, { containers });
  }

  async giveUp(ctx: Ctx, container: SuspendedContainer, problem: string): Promise<void> {
    const { name } = container;
    ctx.log.error({ operation: this.#operation, container: name }, problem);
    this.#noteEvent(name, 'fail', problem);
    await this.change(ctx, container, { problem });
  }

  async reportNote(ctx: Ctx, container: string, action: ActionOf<'suspension'>, note: string): Promise<void> {
    ctx.log.warn({ operation: this.#operation, container }, note);
    this.#noteEvent(container, action, note);
    await this.update(ctx, { notes: [...new Set([...this.#record.notes, note])] });
  }

  #noteEvent(container: string, action: ActionOf<'suspension'>, text: string): void {
    const attributes = { operation: this.#operation, text };
    this.#deps.events.note({ type: 'suspension', action, actorId: container, attributes });
  }
}
