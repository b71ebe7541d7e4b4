/** An engine in memory that reports its changes as Docker's events, and runs pins. */
import type { EventQuery } from '../../../../src/docker/client.js';
import type { DockerEvent } from '../../../../src/docker/docker-event.js';
import type { PinSpec } from '../../../../src/docker/own-container-options.js';
import type { Collection } from '../../../../src/docker/shapes.js';
import type { JsonObject } from '../../../../src/lib/json.js';
import { type FakeContainer, MemoryEngine } from '../../memory-engine.js';

export type Report = Pick<DockerEvent, 'type' | 'action' | 'actorId' | 'attributes'>;

export class ReportingEngine extends MemoryEngine {
  /** Called after each change. */
  onReport: (report: Report) => void = () => undefined;
  /** By the ID of a container: what each of its files has. */
  readonly secrets = new Map<string, string>();
  readonly #creating = new Set<string>();
  readonly #creations: DockerEvent[] = [];

  hasCreated({ name: container }: { readonly name: string }): boolean {
    return this.#creating.has(container);
  }

  /** It reports no signal for a stop, so each one that a test reports is a user's. */
  isStopping(): boolean {
    return false;
  }

  override async create(ctx: unknown, kind: Collection, name: string, spec: JsonObject): Promise<void> {
    this.#creating.add(name);
    await this.createAsUser(ctx, kind, name, spec).finally(() => this.#creating.delete(name));
  }

  async createAsUser(ctx: unknown, kind: Collection, name: string, spec: JsonObject): Promise<void> {
    await super.create(ctx, kind, name, spec);
    if (kind === 'containers') this.#report('create', this.containers.get(name));
  }

  override async startContainer(ctx: unknown, key: string): Promise<void> {
    const container = this.containers.get(this.nameOf(key));
    const wasRunning = container?.isRunning;
    await super.startContainer(ctx, key);
    if (container === undefined || wasRunning) return;
    this.#report('start', container);
    container.startedAt = new Date().toISOString();
  }

  override async stopContainer(ctx: unknown, key: string): Promise<void> {
    const container = this.containers.get(this.nameOf(key));
    const wasRunning = container?.isRunning;
    await super.stopContainer(ctx, key);
    if (wasRunning) this.#report('die', container);
  }

  override async remove(ctx: unknown, kind: Collection, key: string): Promise<void> {
    const container = kind === 'containers' ? this.containers.get(this.nameOf(key)) : undefined;
    await super.remove(ctx, kind, key);
    this.#report('destroy', container);
  }

  /** Only the creations of containers have their labels. */
  override async pastEvents(_ctx?: unknown, query?: EventQuery): Promise<DockerEvent[]> {
    if (!query?.filters?.['event']?.includes('create')) return super.pastEvents();
    return this.#creations.filter(({ timeNano }) => {
      const atMs = Number(BigInt(timeNano) / 1_000_000n);
      return atMs >= query.sinceMs && atMs <= query.untilMs;
    });
  }

  override readFile(_ctx: unknown, id: string): Promise<Buffer | null> {
    const secret = this.secrets.get(id);
    const exists = secret !== undefined && this.containers.has(this.nameOf(id));
    return Promise.resolve(exists ? Buffer.from(secret) : null);
  }

  /** Knows only the pins of images. */
  startPin(_ctx: unknown, { name, pinned }: PinSpec): Promise<void> {
    this.pins.set(name, new Set('image' in pinned ? [pinned.image] : []));
    return Promise.resolve();
  }

  /** Removes a pin. */
  removeContainer(_ctx: unknown, name: string): Promise<void> {
    this.pins.delete(name);
    return Promise.resolve();
  }

  #report(action: string, container: FakeContainer | undefined): void {
    if (container === undefined) return;
    const { id: actorId, name, spec } = container;
    const attributes = { ...spec.Labels, name, image: spec.Image ?? '' };
    const report = { type: 'container', action, actorId, attributes };
    this.onReport(report);
    const timeNano = String(BigInt(Date.now()) * 1_000_000n);
    if (action === 'create') this.#creations.push({ ...report, scope: 'local', timeNano });
  }
}
