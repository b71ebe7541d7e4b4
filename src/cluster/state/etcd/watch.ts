/**
 * Watches that never lose a change: one loop per watch, one gRPC stream for all of them.
 *
 * A loop lists the prefix at some revision R, reports the list as a snapshot, and follows the changes from R
 * + 1 on the shared stream. It handles every problem in the same way (stream broken, cancelled by etcd,
 * compacted, a member without leader, no confirmation): it waits a little, lists again, and reports a new
 * snapshot. So there is only one way to recover, and each disturbance tests it. The recovery does not depend
 * on how etcd, gRPC or etcd3 report an error, and also works when revisions decrease, as after a restore from
 * a backup.
 *
 * Listeners get changes grouped by revision, in order: the changes of one transaction arrive as one event.
 */
import type { IDuplexStream, IWatchRequest, IWatchResponse } from 'etcd3';
import { AppError } from '../../../errors.js';
import { setTimeLimit } from '../../../lib/overload.js';
import { createBackoff } from '../../../lib/retry.js';
import { isAborted, sleep, unlessAborted } from '../../../lib/sleep.js';
import type { Log } from '../../../log.js';
import type { KeyChange, StateSnapshot, Watch, WatchEvent, WatchListener } from '../state.js';
import type { EtcdClient } from './client.js';
import { endOf, toEntry } from './codec.js';

type Stream = IDuplexStream<IWatchRequest, IWatchResponse>;

interface WatchOptions {
  readonly client: EtcdClient;
  readonly log: Log;
  /** Ends all watches. */
  readonly closed: AbortSignal;
  /** How long to wait for etcd's confirmation of a watch. */
  readonly confirmTimeoutMs: number;
  readonly list: (prefix: string, signal: AbortSignal) => Promise<StateSnapshot>;
}

interface Follower {
  onResponse(response: IWatchResponse): void;
  /** The stream, or this watch on it, has ended. */
  onEnd(reason: unknown): void;
}

/** All watches of one client. */
export class EtcdWatches {
  readonly #options: WatchOptions;
  /**
   * By the ID of the watch. This class chooses it, so that etcd's confirmation shows which request it belongs
   * to.
   */
  readonly #followers = new Map<string, Follower>();
  /** The signals of the watches that start again. An outage causes one warning, not one for each of them. */
  readonly #interrupted = new Set<AbortSignal>();
  #lastId = 0;
  /** Opens for the first follower, and ends after the last one. */
  #stream: Promise<Stream> | undefined;

  constructor(options: WatchOptions) {
    this.#options = options;
    options.closed.addEventListener('abort', () => {
      this.#end(options.closed.reason);
    });
  }

  watch(prefix: string, listener: WatchListener): Watch {
    const closing = new AbortController();
    void this.#follow(prefix, listener, AbortSignal.any([closing.signal, this.#options.closed]));
    return {
      close() {
        closing.abort();
      },
    };
  }

  async #follow(prefix: string, listener: WatchListener, signal: AbortSignal): Promise<void> {
    const { client, list, log } = this.#options;
    const backoff = createBackoff({ minMs: 50, maxMs: 5_000 });
    const emit = (event: WatchEvent) => {
      try {
        if (!signal.aborted) listener(event);
      } catch (err) {
        log.error({ err }, 'cannot process a change from etcd: this is a bug, please report it');
      }
    };
    const onResponse = (response: IWatchResponse) => {
      if (response.created) {
        backoff.reset();
        this.#interrupted.delete(signal);
      }
      for (const event of toChanges(response)) emit(event);
    };
    while (!signal.aborted) {
      try {
        const snapshot = await list(prefix, signal);
        emit({ type: 'snapshot', snapshot });
        await this.#followFrom(prefix, snapshot.revision + 1, { signal, onResponse });
      } catch (reason) {
        if (isAborted(signal)) break;
        const waitMs = backoff.nextMs();
        log[this.#interrupted.size > 0 ? 'debug' : 'warn'](
          { prefix, err: client.failed(reason).error, waitMs },
          'etcd stopped reporting changes: reading the keys again',
        );
        this.#interrupted.add(signal);
        await sleep(waitMs, signal);
      }
    }
    this.#interrupted.delete(signal);
  }

  /** Rejects when the watch must start again, or when the signal aborts. */
  async #followFrom(
    prefix: string,
    revision: number,
    { signal, onResponse }: Pick<Follower, 'onResponse'> & { readonly signal: AbortSignal },
  ): Promise<never> {
    const id = String((this.#lastId += 1));
    const { promise: ended, reject: onEnd } = Promise.withResolvers<never>();
    const cancelSilence = setTimeLimit(() => {
      this.#end(new AppError('deadline_exceeded', 'etcd did not confirm a watch in time'));
    }, this.#options.confirmTimeoutMs);
    this.#followers.set(id, {
      onEnd,
      onResponse(response) {
        if (response.created) cancelSilence();
        onResponse(response);
      },
    });
    const range = { key: Buffer.from(prefix), range_end: endOf(prefix) };
    this.#send({ create_request: { ...range, start_revision: revision, watch_id: id } });
    try {
      return await unlessAborted(ended, signal);
    } finally {
      cancelSilence();
      if (this.#followers.delete(id)) {
        if (this.#followers.size === 0) this.#end();
        else this.#send({ cancel_request: { watch_id: id } });
      }
    }
  }

  /**
   * Ends the stream and all watches on it, which then start again on a new one. Without a reason: nobody
   * needs the stream.
   */
  #end(reason?: unknown): void {
    const followers = [...this.#followers.values()];
    this.#followers.clear();
    this.#stream?.then(
      (stream) => {
        // etcd3 closes its connections when a stream is cancelled, which is only right for a dead connection.
        if (reason === undefined) stream.end();
        else stream.cancel();
      },
      () => undefined,
    );
    this.#stream = undefined;
    for (const follower of followers) follower.onEnd(reason);
  }

  #send(message: IWatchRequest): void {
    const stream = (this.#stream ??= this.#open());
    stream.then(
      (opened) => {
        if (this.#stream === stream) opened.write(message);
      },
      () => undefined,
    );
  }

  #open(): Promise<Stream> {
    const mine = this.#options.client
      .stream((etcd) => etcd.watchClient.watch())
      .then((stream) => {
        stream.on('error', endMine);
        stream.on('end', () => {
          endMine(new AppError('unavailable', 'etcd ended the watch stream'));
        });
        stream.on('data', (response) => {
          if (this.#stream === mine) this.#dispatch(response);
        });
        return stream;
      });
    const endMine = (reason: unknown) => {
      if (this.#stream === mine) this.#end(reason);
    };
    mine.catch(endMine);
    return mine;
  }

  #dispatch(response: IWatchResponse): void {
    const follower = this.#followers.get(response.watch_id);
    if (!response.canceled) {
      follower?.onResponse(response);
      return;
    }
    const why = new Error(`etcd canceled a watch: ${reasonOf(response)}`);
    if (follower) {
      this.#followers.delete(response.watch_id);
      follower.onEnd(why);
    } else if (response.created) {
      // etcd refused a new watch, e.g. because the login has expired, but its answer does not say which one.
      // So all watches must start again.
      this.#end(why);
    }
  }
}

/** One event per revision, in order. */
function* toChanges(response: IWatchResponse): Generator<WatchEvent> {
  let changes: KeyChange[] = [];
  let revision = 0;
  for (const { type, kv } of response.events) {
    const at = Number(kv.mod_revision);
    if (at !== revision && changes.length > 0) {
      yield { type: 'changes', revision, changes };
      changes = [];
    }
    revision = at;
    changes.push(
      type.toUpperCase() === 'DELETE'
        ? { type: 'delete', key: kv.key.toString() }
        : { type: 'put', entry: toEntry(kv) },
    );
  }
  if (changes.length > 0) yield { type: 'changes', revision, changes };
}

function reasonOf(response: IWatchResponse): string {
  if (Number(response.compact_revision) > 0)
    return 'etcd has deleted the older revisions that this host still needed';
  return response.cancel_reason || 'no reason given';
}
