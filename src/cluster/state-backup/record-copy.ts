/**
 * A host without a member of etcd keeps a copy of the records. So any host can go on after the loss of all
 * others, with `cluster recover`.
 */
import { mkdir, rm, stat, utimes } from 'node:fs/promises';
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
import { readStateBackup } from './state-backups.js';

export interface RecordCopyDeps {
  readonly paths: HostPaths;
  /** As for a state backup, whose format the copy has. */
  readonly read: (ctx: Ctx) => Promise<StateSnapshot>;
  readonly membership: () => Membership;
}

export interface FoundCopy {
  /** On the host. */
  readonly file: string;
  readonly cluster: string;
  /** RFC 3339. When it last matched etcd. */
  readonly currentAt: string;
}

/** Several members are rarely lost together, and a large cluster has many hosts that would read them. */
const EVERY = { fastMs: 10_000, slowMs: 300_000 };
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
      every: EVERY,
      isIdle: () => this.#deps.membership().endpoints.length > 1,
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
    if (await hasMemberData(paths)) {
      this.#sum = null;
      return rm(paths.view(this.#file), { force: true });
    }
    const snapshot = await read(withDeadline(ctx, READ_MS));
    const sum = sumOf(snapshot);
    const now = new Date();
    if (sum === this.#sum && (await exists(paths.view(this.#file))))
      return utimes(paths.view(this.#file), now, now);
    await mkdir(paths.view(paths.stateBackups), { recursive: true, mode: 0o700 });
    await writeFileAtomic(paths.view(this.#file), await encodeStateBackup(snapshot, now));
    this.#sum = sum;
  }

  /** Null if there is no copy, or a damaged one. */
  async find(): Promise<FoundCopy | null> {
    const { paths } = this.#deps;
    const copy = await readStateBackup(paths, this.#file).catch(() => null);
    if (copy === null) return null;
    const { mtime } = await stat(paths.view(this.#file));
    return { file: this.#file, cluster: copy.head.cluster, currentAt: mtime.toISOString() };
  }
}
