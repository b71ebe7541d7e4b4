/**
 * Notices what other programs do to the backing files of volumes in use, long before the next regular check.
 */
import type { Ctx } from '../../context.js';
import type { ReplicaKey } from '../../dataplane/pools/pool.js';
import { hasCode } from '../../errors.js';
import { attempt } from '../../lib/attempt.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { findReplacedFile } from '../storing/data-problems.js';
import type { ConnectedDeps } from '../connected-deps.js';
import { isStoredOn, replicaOf } from '../records/volume.js';
import { isLeftToOperation } from './urgency.js';

/** Watches and guards the backing files of the volumes that this host stores. */
export class BackingFileWatch {
  readonly #deps: ConnectedDeps;
  #isChecking = false;
  #isServing = true;
  /** Volume ID -> identity of its backing file at the last check. */
  readonly #files = new Map<string, string>();
  /**
   * By ID: the volumes whose backing file another program has written to. An entry stays until the marker is
   * stored, which can fail in a full pool.
   */
  readonly #written = new Map<string, { readonly volume: VolumeRecord; isConfirmed: boolean }>();

  constructor(deps: ConnectedDeps) {
    this.#deps = deps;
  }

  /** Whether an initiator used a target of this host at the last check. */
  get isServing(): boolean {
    return this.#isServing;
  }

  /**
   * Returns false if the volume is stored here, and changes of its files would go unnoticed. Never rejects.
   */
  async watch(volume: VolumeRecord): Promise<boolean> {
    const { converger, node, sensors, work } = this.#deps;
    const { id, name, provision } = volume;
    if (!isStoredOn(volume, node)) return true;
    const isDirect = converger.using.accessOf(id) === 'direct';
    return sensors.watch({ ...replicaOf(volume), isDirect }, (event) => {
      work.changes.note(name);
      // The plugin itself writes to the file of a thick volume, to allocate again what the volume has
      // discarded.
      if (event !== 'written' || provision === 'thick' || this.#written.has(id)) return;
      this.#written.set(id, { volume, isConfirmed: false });
      void this.#markWritten(id);
    });
  }

  /**
   * Reports replaced files. Returns the volumes that need a check at once; none while an earlier call still
   * waits for a disk.
   */
  async check(): Promise<VolumeRecord[]> {
    if (this.#isChecking) return [];
    this.#isChecking = true;
    return this.#check().finally(() => {
      this.#isChecking = false;
    });
  }

  /** Keeps people from mounting the backing file while another host uses the volume. Never rejects. */
  async guard(ctx: Ctx, name: string): Promise<void> {
    const { node, records, fileGuard } = this.#deps;
    const volume = attempt(() => records.volume(name)) ?? null;
    const isServed = volume && isStoredOn(volume, node) && records.isAttachedElsewhere(volume.id, node);
    const file = isServed === true ? replicaOf(volume) : null;
    await fileGuard.preventMounts(ctx, name, file).catch((err: unknown) => {
      ctx.log.debug({ volume: name, err }, 'cannot protect the backing file from being mounted');
    });
  }

  /** Call it for a volume that was written to. Never rejects. */
  async noteWrites(ctx: Ctx, name: string): Promise<void> {
    const { access, converger, fileGuard, records } = this.#deps;
    const volume = records.readableVolume(name);
    if (volume === null || converger.using.accessOf(volume.id) !== 'direct') return;
    try {
      const { file } = await access.observe(ctx, volume.id);
      if (file !== undefined) await fileGuard.renewTime(replicaOf(volume), file);
    } catch (err) {
      ctx.log.debug({ volume: name, err }, 'cannot set the time of the backing file');
    }
  }

  async #check(): Promise<VolumeRecord[]> {
    const { converger, node, records, sensors, work } = this.#deps;
    const isServed = (id: string) =>
      records.holder(id) !== undefined && converger.using.accessOf(id) !== 'direct';
    this.#isServing = records.targetsOn(node).some(({ volumeId }) => isServed(volumeId));
    const { hasPoolChanged, hasOtherChange, remounted } = await sensors.pollHost();
    if (hasPoolChanged) work.changes.noteAll();
    if (hasOtherChange) work.changes.note();
    for (const [id, { isConfirmed }] of this.#written) if (isConfirmed) await this.#markWritten(id);
    const endangered: VolumeRecord[] = [];
    for (const volume of records.volumes()) {
      if (remounted.includes(volume.id)) work.changes.note(volume.name);
      if (work.changes.isSettled(volume.name) || records.holder(volume.id) === undefined) continue;
      if (await this.#isEndangered(volume)) endangered.push(volume);
    }
    return endangered;
  }

  /**
   * True if the volume needs a check at once. Another host must not continue to use a replaced directory or
   * disk that the target still has open, or a file that is mounted here.
   */
  async #isEndangered(volume: VolumeRecord): Promise<boolean> {
    const { node, work } = this.#deps;
    if (!isStoredOn(volume, node) || isLeftToOperation(this.#deps, volume)) return false;
    const problem = await findReplacedFile(this.#deps, volume);
    // The regular check knows more: whether containers still use another file.
    if (problem !== null && !work.problems.has(volume.name))
      work.problems.set(volume.name, { text: problem });
    return (await this.#hasOtherFile(volume)) || this.#isMountedTwice(volume);
  }

  async #hasOtherFile(volume: VolumeRecord): Promise<boolean> {
    const { id } = volume;
    const now = await this.#deps.fileGuard.identify(replicaOf(volume)).catch(() => null);
    const before = this.#files.get(id);
    if (now !== null) this.#files.set(id, now);
    return now !== null && before !== undefined && now !== before;
  }

  /** Whether somebody has mounted the backing file here while another host uses the volume. */
  async #isMountedTwice(volume: VolumeRecord): Promise<boolean> {
    const { node, records, fileGuard } = this.#deps;
    if (records.holder(volume.id) === node) return false;
    return fileGuard.rejectOtherDevice(replicaOf(volume)).then(
      () => false,
      (reason: unknown) => hasCode(reason, 'conflict'),
    );
  }

  /** Identifies the file to which a device of this host, or the target, writes through its second name. */
  async #findOpenFile(replica: ReplicaKey): Promise<string | undefined> {
    const { access, background, targets } = this.#deps;
    const { file } = await access.observe(background, replica.volumeId);
    return file ?? (await targets.observe(background, replica)).linkedFile;
  }

  /**
   * Marks the backing file as overwritten. Skips that if the write went to another file than that of the
   * device, or if there is no device. Never rejects.
   */
  async #markWritten(id: string): Promise<void> {
    const { background, fileGuard } = this.#deps;
    const written = this.#written.get(id);
    if (!written) return;
    const file = replicaOf(written.volume);
    try {
      written.isConfirmed ||= await fileGuard.isUsedBy(file, await this.#findOpenFile(file));
      if (written.isConfirmed) await fileGuard.markOverwritten(file);
      this.#written.delete(id);
    } catch (err) {
      background.log.debug({ volume: written.volume.name, err }, 'cannot record a write to the backing file');
      if (!written.isConfirmed) this.#written.delete(id);
    }
  }
}
