/**
 * This host's copy of the records in shared state: watches keep it up to date in memory, and a file keeps it
 * for a start without etcd.
 *
 * Docker calls Get before nearly everything, and takes any error for "does not exist". So answers come from
 * here and never wait for etcd.
 *
 * INVARIANTS
 * - Our own write is visible here before the call that made it returns. It stays visible until the watch has
 *   reached its revision.
 * - The file is replaced as a whole and has a checksum. A damaged file is renamed, reported, and rebuilt from
 *   etcd. Until then, the cache is not `complete`, and nobody may conclude that a key does not exist.
 * - A listing of shared state replaces everything else, even with lower revisions: an etcd that was restored
 *   from a state backup, or replaced, counts from a lower number.
 */
import { createHash } from 'node:crypto';
import { mkdir, readFile, rename } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { writeFileAtomic } from '../../lib/files.js';
import { Format } from '../../lib/formats/format.js';
import { onDisk } from '../../lib/on-disk.js';
import type { Log } from '../../log.js';
import type { Entry, State, TransactResult, Watch, WatchEvent } from './state.js';

/** A write of this host, which the cache applies before its watch reports it. */
export type RecordedChange = { readonly put: string; readonly value: string } | { readonly delete: string };

/** Gets the keys that have changed, and the entries that they had before. */
export type ChangeListener = (keys: readonly string[], former: ReadonlyMap<string, Entry | null>) => void;

/** A transaction of this host that has no answer yet. */
interface PendingWrite {
  readonly changes: readonly RecordedChange[];
  /** The keys that have its values already, with the entries that they had before. */
  readonly unannounced: Map<string, Entry | null>;
}

/** For the records of many volumes: writes that overlap share one save of the file. */
export const WRITES_AT_ONCE = 16;

const SAVE_DELAY_MS = 200;
const SAVE_AGAIN_MS = 5000;

export interface RecordCacheOptions {
  readonly state: State;
  readonly prefixes: readonly string[];
  readonly file: string;
  readonly log: Log;
  /** Default: `cacheFiles`. */
  readonly files?: CacheFiles;
}

/** Keeps the cache between two processes. */
export interface CacheFiles {
  load(file: string, log: Log): Promise<LoadedCache>;
  save(file: string, stored: StoredCache): Promise<void>;
}

const cacheFiles: CacheFiles = {
  async load(file, log) {
    await mkdir(path.dirname(file), { recursive: true, mode: 0o700 });
    return loadCache(file, log);
  },
  async save(file, stored) {
    await mkdir(path.dirname(file), { recursive: true, mode: 0o700 });
    // Nothing of the former file is worth keeping: the records are whole in their values.
    await writeFileAtomic(file, cacheFormat.encode({ checksum: checksum(stored), ...stored }));
  },
};

/** Creates the directory of the file if necessary, and loads the file. */
export async function openRecordCache(options: RecordCacheOptions): Promise<RecordCache> {
  const { file, files = cacheFiles, log } = options;
  return new RecordCache(options, await files.load(file, log));
}

/** Replaces the file with these records, which shared state replaces as soon as it answers. */
export function seedCache(file: string, records: readonly Pick<Entry, 'key' | 'value'>[]): Promise<void> {
  const entries = records.map(({ key, value }) => ({ key, value, createRevision: 0, modRevision: 0 }));
  return cacheFiles.save(file, { complete: true, entries });
}

/** Answers reads from memory, also while etcd is unavailable. */
export class RecordCache {
  /** Resolves when the first snapshot of every prefix has arrived from shared state. */
  readonly synced: Promise<void>;
  #complete: boolean;
  #current = false;
  readonly #loaded: LoadedCache;
  readonly #options: RecordCacheOptions;
  /** Only `#set` changes it. */
  readonly #entries: Map<string, Entry>;
  /** Prefix -> its entries, until one changes. Each lookup of a volume lists several short prefixes. */
  readonly #lists = new Map<string, readonly Entry[]>();
  /** Prefix -> the last revision that its watch has reported. */
  readonly #reported = new Map<string, number>();
  /** Key -> revision of a write or read of this process that the watch has not reported yet. */
  readonly #ahead = new Map<string, number>();
  readonly #pending = new Set<PendingWrite>();
  readonly #listeners: ChangeListener[] = [];
  readonly #watches: Watch[];
  #saving: Promise<void> = Promise.resolve();
  /** A save that has not begun yet. It writes the entries that exist when it begins. */
  #nextSave: Promise<void> | null = null;
  #timer: NodeJS.Timeout | undefined;

  constructor(options: RecordCacheOptions, loaded: LoadedCache) {
    const { stored } = loaded;
    this.#options = options;
    this.#loaded = loaded;
    this.#entries = new Map(stored?.entries.map((entry) => [entry.key, entry]));
    this.#complete = stored?.complete ?? false;
    const { promise, resolve } = Promise.withResolvers<undefined>();
    const missing = new Set(options.prefixes);
    this.synced = promise;
    this.#watches = options.prefixes.map((prefix) =>
      options.state.watch(prefix, (event) => {
        this.#follow(prefix, event);
        missing.delete(prefix);
        if (missing.size > 0) return;
        if (!this.#complete) this.#saveSoon();
        this.#complete = true;
        this.#current = true;
        resolve(undefined);
      }),
    );
  }

  /** True once all prefixes were read completely, by this process or by the one that wrote the file. */
  get complete(): boolean {
    return this.#complete;
  }

  /** True once this process has read all prefixes from shared state. */
  get current(): boolean {
    return this.#current;
  }

  /** Whether the file could be loaded. */
  get fileState(): CacheStart {
    const { state, reason } = this.#loaded;
    return { state: state === 'damaged' && this.#complete ? 'rebuilt' : state, reason };
  }

  get(key: string): Entry | null {
    return this.#entries.get(key) ?? null;
  }

  /** Returns the same array until an entry with the prefix changes. */
  list(prefix: string): readonly Entry[] {
    const entries =
      this.#lists.get(prefix) ?? [...this.#entries.values()].filter(({ key }) => key.startsWith(prefix));
    this.#lists.set(prefix, entries);
    return entries;
  }

  /** Reads one key from shared state, linearizably, and remembers the result. */
  async refresh(ctx: Ctx, key: string): Promise<Entry | null> {
    const before = this.#entries.get(key);
    const entry = await this.#options.state.get(ctx, key);
    const former = new Map([[key, this.get(key)]]);
    // Ignores an answer without an entry if the key was written during the read: the answer is older than the
    // write.
    const isNew = entry
      ? this.#advance(key, entry.modRevision, entry)
      : this.#entries.get(key) === before && this.#set(key, null);
    if (isNew) this.#announce([key], former);
    return entry;
  }

  /**
   * Runs our own transaction, and records it. The watch often reports it before its answer comes, and
   * listeners would take it for the request of another host. So they hear of it only if it seems to fail.
   */
  async write(changes: readonly RecordedChange[], transact: () => Promise<TransactResult>): Promise<boolean> {
    const pending: PendingWrite = { changes, unannounced: new Map() };
    this.#pending.add(pending);
    try {
      const result = await transact();
      if (!result.ok) return false;
      this.#pending.delete(pending);
      await this.record(result.revision, changes);
      return true;
    } finally {
      if (this.#pending.delete(pending)) this.#announce([...pending.unannounced.keys()], pending.unannounced);
    }
  }

  /**
   * Applies the result of our own transaction, and saves it to disk. Never rejects: retries a failed save
   * later. The wait for the disk is limited, because a host whose disk hangs must still hand its projects
   * over to other hosts.
   */
  async record(revision: number, changes: readonly RecordedChange[]): Promise<void> {
    for (const change of changes) {
      const key = 'delete' in change ? change.delete : change.put;
      // A transaction can also have keys that this cache does not follow.
      if (!this.#options.prefixes.some((prefix) => key.startsWith(prefix))) continue;
      const createRevision = this.#entries.get(key)?.createRevision ?? revision;
      const entry =
        'put' in change ? { key, value: change.value, createRevision, modRevision: revision } : null;
      this.#advance(key, revision, entry);
    }
    const saving = this.#save();
    await onDisk(this.#options.file, () => saving).catch(() => undefined);
  }

  /**
   * Stores a decision of this host while shared state is unavailable. The entry has revision 0, so any entry
   * from shared state replaces it. Saves like `record`.
   */
  async assume(key: string, value: string): Promise<void> {
    this.#ahead.delete(key);
    this.#set(key, { key, value, createRevision: 0, modRevision: 0 });
    await this.#save();
  }

  /** Removes what is known of this key, until shared state reports it again. */
  forget(key: string): void {
    this.#set(key, null);
    this.#ahead.delete(key);
    this.#saveSoon();
  }

  /** Calls the listener with the keys that have changed. */
  onChange(listener: ChangeListener): void {
    this.#listeners.push(listener);
  }

  async close(): Promise<void> {
    for (const watch of this.#watches) watch.close();
    if (this.#timer) await this.#save();
  }

  #follow(prefix: string, event: WatchEvent): void {
    const found = statesIn(event, () => this.list(prefix));
    const { revision } = event.type === 'snapshot' ? event.snapshot : event;
    const isRestored = revision < (this.#reported.get(prefix) ?? 0);
    if (isRestored)
      this.#options.log.warn(
        { prefix },
        'the records have an older revision than before, because they were restored or replaced: reading them again',
      );
    this.#reported.set(prefix, revision);
    for (const [key, own] of this.#ahead) {
      if (key.startsWith(prefix) && (isRestored || own <= revision)) this.#ahead.delete(key);
    }
    const former = new Map([...found.keys()].map((key) => [key, this.get(key)]));
    const changed = [...found].filter(([key, entry]) => !this.#ahead.has(key) && this.#set(key, entry));
    this.#announce(
      changed.map(([key]) => key),
      former,
    );
  }

  #announce(changed: readonly string[], former: ReadonlyMap<string, Entry | null>): void {
    const ofOthers: string[] = [];
    for (const key of changed) {
      const own = [...this.#pending].find(({ changes }) => changes.some((one) => this.#has(key, one)));
      if (own) own.unannounced.set(key, former.get(key) ?? null);
      else ofOthers.push(key);
    }
    if (ofOthers.length === 0) return;
    this.#saveSoon();
    for (const listener of this.#listeners) listener(ofOthers, former);
  }

  /** True if the key is as this change leaves it. */
  #has(key: string, change: RecordedChange): boolean {
    const value = this.get(key)?.value;
    return 'put' in change
      ? change.put === key && change.value === value
      : change.delete === key && value === undefined;
  }

  /**
   * Applies a result that may be newer than the last event of the watch. Ignores an older result, except
   * after `assume`.
   */
  #advance(key: string, revision: number, entry: Entry | null): boolean {
    const prefix = this.#options.prefixes.find((one) => key.startsWith(one)) ?? '';
    const isOlder = revision <= Math.max(this.#reported.get(prefix) ?? 0, this.#ahead.get(key) ?? 0);
    // An unknown key counts as new: after a restore of etcd, revisions start again, and the watch may not
    // know that yet.
    if (isOlder && (this.#entries.get(key)?.modRevision ?? 0) !== 0) return false;
    this.#ahead.set(key, revision);
    return this.#set(key, entry);
  }

  /** Returns whether this changes anything. */
  #set(key: string, entry: Entry | null): boolean {
    const before = this.#entries.get(key);
    if (entry) this.#entries.set(key, entry);
    else this.#entries.delete(key);
    for (const prefix of this.#lists.keys()) if (key.startsWith(prefix)) this.#lists.delete(prefix);
    return before?.modRevision !== entry?.modRevision || before?.value !== entry?.value;
  }

  #saveSoon(delayMs = SAVE_DELAY_MS): void {
    this.#timer ??= setTimeout(() => void this.#save().catch(() => undefined), delayMs).unref();
  }

  #save(): Promise<void> {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#nextSave ??= this.#saving = this.#saving
      .then(async () => {
        this.#nextSave = null;
        const { file, files = cacheFiles } = this.#options;
        await files.save(file, { complete: this.#complete, entries: [...this.#entries.values()] });
      })
      .catch((err: unknown) => {
        this.#options.log.warn(
          { err, file: this.#options.file },
          'cannot save the cache of records, retrying',
        );
        // The file is out of date, and a start without etcd would rely on it.
        this.#saveSoon(SAVE_AGAIN_MS);
      });
    return this.#nextSave;
  }
}

/** Key -> entry; null if the event says that there is none. `known`: what was there before. */
function statesIn(event: WatchEvent, known: () => readonly Entry[]): Map<string, Entry | null> {
  if (event.type === 'snapshot')
    return new Map([
      ...known().map(({ key }) => [key, null] as const),
      ...event.snapshot.entries.map((entry) => [entry.key, entry] as const),
    ]);
  return new Map(
    event.changes.map((change) =>
      change.type === 'put' ? [change.entry.key, change.entry] : [change.key, null],
    ),
  );
}

/**
 * ok: the file was read. missing: there was no file, as at the first start. damaged: the file was unusable.
 * rebuilt: it was unusable, and this process has since read all records from etcd.
 */
export interface CacheStart {
  readonly state: 'ok' | 'missing' | 'damaged' | 'rebuilt';
  readonly reason: string;
}

const entryShape = z.object({
  key: z.string(),
  value: z.string(),
  createRevision: z.int(),
  modRevision: z.int(),
});
const fileShape = z.object({ checksum: z.string(), complete: z.boolean(), entries: z.array(entryShape) });
export const cacheFormat = new Format('record cache', fileShape);

export type StoredCache = Omit<z.infer<typeof fileShape>, 'checksum'>;

function checksum({ complete, entries }: StoredCache): string {
  const flat = entries.map((entry) => [entry.key, entry.value, entry.createRevision, entry.modRevision]);
  return createHash('sha256')
    .update(JSON.stringify([complete, flat]))
    .digest('hex');
}

/** Reads entries from the file without opening a cache. Null: the file is missing, damaged or incomplete. */
export async function readCachedEntries(file: string, prefix: string): Promise<readonly Entry[] | null> {
  const stored = await readStored(file).catch(() => null);
  return stored?.complete === true ? stored.entries.filter(({ key }) => key.startsWith(prefix)) : null;
}

/** @throws the reason why the file cannot be used */
async function readStored(file: string): Promise<StoredCache> {
  const stored = cacheFormat.decode(await readFile(file, 'utf8'), 'it');
  if (stored.checksum === checksum(stored)) return stored;
  throw new SyntaxError('its checksum is wrong');
}

export interface LoadedCache extends CacheStart {
  readonly stored: StoredCache | null;
}

/** Reads the file of the cache. It never throws: it renames a damaged file, and starts without it. */
async function loadCache(file: string, log: Log): Promise<LoadedCache> {
  try {
    return { stored: await readStored(file), state: 'ok', reason: '' };
  } catch (err) {
    const missing = (err as NodeJS.ErrnoException).code === 'ENOENT';
    if (missing) return { stored: null, state: 'missing', reason: '' };
    log.warn(
      { err, file },
      'the cache of records is damaged: renaming it to .damaged, and reading the records from etcd',
    );
    await rename(file, `${file}.damaged`).catch(() => undefined);
    const cause = err instanceof z.ZodError ? 'fields are missing or wrong' : AppError.from(err).message;
    const name = path.basename(file);
    return {
      stored: null,
      state: 'damaged',
      reason: `${name} was damaged (${cause}), and is now ${name}.damaged`,
    };
  }
}
