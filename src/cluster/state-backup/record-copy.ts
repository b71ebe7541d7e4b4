/**
 * A host without a member of etcd keeps a copy of the records while etcd runs on a single host. So the second
 * of two hosts can go on after the loss of the first, with `cluster recover`.
 */
import { mkdir, rm } from 'node:fs/promises';
import path from 'node:path';
import { type Ctx, withDeadline } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { hasCode } from '../../errors.js';
import { exists, writeFileAtomic } from '../../lib/files.js';
import { runRecurring } from '../../lib/recurring.js';
import { hasMemberData } from '../members/member-identity.js';
import type { Membership } from '../members/membership.js';
import type { StateSnapshot } from '../state/state.js';
import { encodeStateBackup, sumOf } from './format.js';

export interface RecordCopyDeps {
  readonly paths: HostPaths;
  /** As for a state backup, whose format the copy has. */
  readonly read: (ctx: Ctx) => Promise<StateSnapshot>;
  readonly membership: () => Membership;
}

const EVERY_MS = 10_000;
const READ_MS = 60_000;

export class RecordCopy {
  readonly #deps: RecordCopyDeps;
  /** On the host. Its name differs from those of state backups, so that none is pruned for it. */
  readonly #file: string;
  /** Of the records that this process has written last. */
  #sum: string | null = null;

  constructor(deps: RecordCopyDeps) {
    this.#deps = deps;
    this.#file = path.join(deps.paths.stateBackups, 'current-records.gz');
  }

  /** Runs until the signal aborts. A host that runs alone needs no copy before its next start. */
  run(ctx: Ctx): Promise<void> {
    return runRecurring(ctx, {
      what: 'copy the records',
      every: EVERY_MS,
      isDone: () => this.#deps.membership().advertise === null,
      run: () =>
        this.update(ctx).catch((reason: unknown) => {
          // `status` reports an etcd that does not answer.
          if (!hasCode(reason, 'unavailable')) throw reason;
        }),
    });
  }

  /** Writes the copy if the records have changed. Removes one that it no longer keeps current. */
  async update(ctx: Ctx): Promise<void> {
    const { paths, read } = this.#deps;
    if (!(await this.#isNeeded())) {
      this.#sum = null;
      return rm(paths.view(this.#file), { force: true });
    }
    const snapshot = await read(withDeadline(ctx, READ_MS));
    const sum = sumOf(snapshot);
    if (sum === this.#sum && (await this.find()) !== null) return;
    await mkdir(paths.view(paths.stateBackups), { recursive: true, mode: 0o700 });
    await writeFileAtomic(paths.view(this.#file), await encodeStateBackup(snapshot, new Date()));
    this.#sum = sum;
  }

  /** Returns the path of the copy on the host, or null if there is none. */
  async find(): Promise<string | null> {
    return (await exists(this.#deps.paths.view(this.#file))) ? this.#file : null;
  }

  async #isNeeded(): Promise<boolean> {
    return this.#deps.membership().endpoints.length === 1 && !(await hasMemberData(this.#deps.paths));
  }
}
