/** How a service extends volumes: with options, with fields of their record, and with rules for requests. */
import type { LinkCalls } from '../cluster/link/link.js';
import type { VolumeRecord } from '../cluster/state/records.js';
import type { ServiceOptions } from '../config/volume-options/volume-option.js';
import type { Ctx } from '../context.js';
import type { Liveness } from './records/liveness.js';
import type { VolumeFields } from './records/volume-fields.js';
import type { VolumeRecords } from './records/volume-records.js';
import type { VolumeStatus } from './requests/volume-service.js';

/**
 * The dependencies of the rules. They include no running service, because Docker can call before the services
 * start.
 */
export interface ExtensionHost {
  readonly node: string;
  readonly records: VolumeRecords;
  readonly liveness: Liveness;
  readonly link: LinkCalls;
}

/**
 * `Fields` are the service's fields in the record of a volume, with those of its options. A check throws to
 * refuse.
 */
export interface VolumeExtension<Fields extends object = object> {
  readonly options?: ServiceOptions;
  readonly fields?: VolumeFields<Fields>;
  /** The fields that it works out from the pool. A change of them rewrites no description of a volume. */
  readonly derivedFields?: readonly string[];
  /** Checks the options of a new volume, and the changes of `volume update`. It answers from memory. */
  checkOptions?(host: ExtensionHost, options: Partial<Fields>): void;
  /** Checks whether the changes of `volume update` fit this volume. */
  checkUpdate?(ctx: Ctx, host: ExtensionHost, volume: VolumeRecord, changes: Partial<Fields>): Promise<void>;
  /** Returns the record that `volume update` writes. `volume` has the changes already. */
  afterUpdate?(volume: VolumeRecord, changes: Partial<Fields>): VolumeRecord;
  /** Checks whether a container may mount the volume on this host. It answers from memory. */
  checkMount?(host: ExtensionHost, volume: string): void;
  /** Checks whether the engine of this host may remove the volume. It answers from memory. */
  checkRemoval?(host: ExtensionHost, volume: string): void;
  /** Returns the fields that it adds to `docker volume inspect`. It answers from memory, and never throws. */
  status?(host: ExtensionHost, volume: VolumeRecord): VolumeStatus;
}

/** The extensions of all services as one. */
export class VolumeExtensions {
  readonly options: ServiceOptions;
  readonly #all: readonly VolumeExtension[];

  constructor(all: readonly VolumeExtension[]) {
    this.#all = all;
    this.options = Object.fromEntries(all.flatMap(({ options = {} }) => Object.entries(options)));
  }

  checkOptions(host: ExtensionHost, options: object): void {
    for (const one of this.#all) one.checkOptions?.(host, options);
  }

  async checkUpdate(ctx: Ctx, host: ExtensionHost, volume: VolumeRecord, changes: object): Promise<void> {
    for (const one of this.#all) await one.checkUpdate?.(ctx, host, volume, changes);
  }

  afterUpdate(volume: VolumeRecord, changes: object): VolumeRecord {
    return this.#all.reduce((now, one) => one.afterUpdate?.(now, changes) ?? now, volume);
  }

  checkMount(host: ExtensionHost, volume: string): void {
    for (const one of this.#all) one.checkMount?.(host, volume);
  }

  checkRemoval(host: ExtensionHost, volume: string): void {
    for (const one of this.#all) one.checkRemoval?.(host, volume);
  }

  status(host: ExtensionHost, volume: VolumeRecord): VolumeStatus {
    return Object.fromEntries(this.#all.flatMap((one) => Object.entries(one.status?.(host, volume) ?? {})));
  }

  withoutDerivedFields(volume: VolumeRecord): VolumeRecord {
    const names = this.#all.flatMap(({ derivedFields = [] }) => derivedFields);
    return { ...volume, ...Object.fromEntries(names.map((name) => [name, undefined])) };
  }

  /** Says which fields of a service are damaged in this record; null if none are. */
  damageOf(volume: VolumeRecord): string | null {
    return (
      this.#all.map(({ fields }) => fields?.damageOf(volume) ?? null).find((text) => text !== null) ?? null
    );
  }
}
