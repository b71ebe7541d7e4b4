/**
 * Tells changes of the records that ask for work from those that only report it: that a target has admitted an initiator, or is awake.
 * Both hosts get these reports while a container waits for its other volumes, and a check for each would delay its start.
 */
import { attempt } from '../../lib/attempt.js';
import type { VolumeRecords } from '../records/volume-records.js';

type Records = Pick<VolumeRecords, 'volume' | 'target' | 'attachment'>;

const REPORTS = new Set(['admitted', 'isAsleep', 'nonce']);

export class Requests {
  readonly #records: Records;
  /** By name of an attached volume: its records without the reports, and the number of these. */
  readonly #last = new Map<string, { readonly request: string; readonly reports: number }>();

  constructor(records: Records) {
    this.#records = records;
  }

  /** Call it once after each change of the volume's records. False only if there is one more report, and nothing else. */
  hasChanged(name: string): boolean {
    const [before, now] = [this.#last.get(name), attempt(() => this.#read(name))];
    if (now) this.#last.set(name, now);
    else this.#last.delete(name);
    return !now || now.request !== before?.request || now.reports <= before.reports;
  }

  #read(name: string) {
    const volume = this.#records.volume(name);
    const attachment = volume && this.#records.attachment(volume.id);
    if (!attachment) return null;
    const target = this.#records.target(volume.id);
    const sorted = [volume, target ?? {}, attachment].map((record) =>
      Object.entries(record)
        .filter(([key]) => !REPORTS.has(key))
        .toSorted(([one], [other]) => (one < other ? -1 : 1)),
    );
    const reports = Number(attachment.admitted === true) + Number(target?.isAsleep !== true);
    return { request: JSON.stringify(sorted), reports };
  }
}
