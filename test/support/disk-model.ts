/**
 * Knows which changes below a directory a power failure could undo, on the strictest file system: the content
 * of a file is safe only after a sync of that file, and a name only after a sync of its directory. A real
 * power failure shows less, because ext4, xfs and btrfs each write more than they were asked to.
 */
import fs, { type BigIntStats, lstatSync, readdirSync, readlinkSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { dirname, join, relative } from 'node:path';
import { onTestFinished, vi } from 'vitest';

/** Name -> file. */
type Entries = ReadonlyMap<string, string>;

const statOf = (path: string) => lstatSync(path, { bigint: true, throwIfNoEntry: false });
/** File systems reuse the numbers of inodes. */
const idOf = ({ ino, birthtimeNs }: BigIntStats) => [ino, birthtimeNs].join();
const versionOf = ({ size, mtimeNs }: BigIntStats) => [size, mtimeNs].join();

function entriesOf(directory: string): Entries {
  const entries = new Map<string, string>();
  for (const name of readdirSync(directory)) {
    const found = statOf(join(directory, name));
    if (found) entries.set(name, idOf(found));
  }
  return entries;
}

/** Follows the calls of `node:fs/promises` in this process, until the end of the test. */
export class DiskModel {
  /**
   * Such as "rename to a/b: content of a/c", for each change that was not safe when a later step relied on
   * it.
   */
  readonly violations = new Set<string>();
  readonly #root: string;
  readonly #temporary: RegExp;
  /** File -> its version at its last sync. */
  readonly #contents = new Map<string, string>();
  /** Directory -> its entries at its last sync. */
  readonly #entries = new Map<string, Entries>();

  /** @param temporary matches the names that nothing trusts after a power failure */
  private constructor(root: string, temporary: RegExp) {
    this.#root = root;
    this.#temporary = temporary;
  }

  /**
   * From now on, each rename requires that all earlier changes are safe, and so is the file or the directory
   * that it publishes.
   */
  static async watch(root: string, temporary: RegExp): Promise<DiskModel> {
    const model = new DiskModel(root, temporary);
    model.syncAll();
    await using handle = await fs.promises.open(root);
    const handles = Object.getPrototypeOf(handle) as fs.promises.FileHandle;
    const { rename } = fs.promises;
    const spies = [
      vi.spyOn(fs.promises, 'rename').mockImplementation((from, to) => {
        model.#beforeRename(String(from), String(to));
        return rename(from, to);
      }),
      // A sync that nobody awaits must not count, so it takes a turn of the event loop.
      vi.spyOn(handles, 'sync').mockImplementation(async function (this: fs.promises.FileHandle) {
        await this.stat();
        model.noteSync(readlinkSync(`/proc/self/fd/${String(this.fd)}`));
      }),
    ];
    syncBuiltinESMExports();
    onTestFinished(() => {
      for (const spy of spies) spy.mockRestore();
      syncBuiltinESMExports();
    });
    return model;
  }

  /** Notes that a file or a directory was synced, for example by another process. */
  noteSync(path: string): void {
    const found = statOf(path);
    if (found?.isDirectory() === true) this.#entries.set(idOf(found), entriesOf(path));
    else if (found) this.#contents.set(idOf(found), versionOf(found));
  }

  /** Takes all that exists now for safe. */
  syncAll(): void {
    this.noteSync(this.#root);
    for (const name of readdirSync(this.#root, { recursive: true, encoding: 'utf8' }))
      this.noteSync(join(this.#root, name));
  }

  /** Notes a violation for each change that is not safe. `step` names what relies on them. */
  requireSafe(step: string): void {
    this.#note(step, this.#unsafeChanges(this.#root));
  }

  /**
   * The same for removed names alone. Otherwise a name could come back without the data that `step` deletes.
   */
  requireSafeRemovals(step: string): void {
    this.#note(
      step,
      this.#unsafeChanges(this.#root).filter((change) => change.startsWith('removal')),
    );
  }

  #beforeRename(from: string, to: string): void {
    const name = relative(this.#root, to);
    const isTemporary = name.split('/').some((part) => this.#temporary.test(part));
    const step = isTemporary ? `removal of ${relative(this.#root, from)}` : `rename to ${name}`;
    // The rename fails if the directory that gets the file is lost, so that directory may still be new.
    const newParent = `name ${relative(this.#root, dirname(to))}`;
    this.#note(
      step,
      this.#unsafeChanges(this.#root).filter((change) => change !== newParent),
    );
    if (!isTemporary) this.#note(step, this.#unsafeChanges(from, name));
  }

  #note(step: string, changes: readonly string[]): void {
    for (const change of changes) this.violations.add(`${step}: ${change}`);
  }

  #unsafeChanges(path: string, shown = relative(this.#root, path)): string[] {
    const found = statOf(path);
    if (!found) return [];
    if (!found.isDirectory())
      return this.#contents.get(idOf(found)) === versionOf(found) ? [] : [`content of ${shown}`];
    const [now, synced] = [entriesOf(path), this.#entries.get(idOf(found))];
    const names = new Set([...now.keys(), ...(synced?.keys() ?? [])]);
    return [...names]
      .filter((name) => !this.#temporary.test(name))
      .flatMap((name) => {
        const below = join(shown, name);
        if (!now.has(name)) return [`removal of ${below}`];
        const own = now.get(name) === synced?.get(name) ? [] : [`name ${below}`];
        return [...own, ...this.#unsafeChanges(join(path, name), below)];
      });
  }
}
