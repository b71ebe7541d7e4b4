/**
 * Limits what unauthenticated callers cost a server of this process. src/GUARDS.md has these numbers.
 *
 * A new connection (a guest) waits until it has sent its first bytes (the greeting) and is admitted. The
 * server then reads at most a few kilobytes from it, for a few seconds. So the rate of admissions limits
 * processor time, and the size of the room limits memory.
 *
 * A host and its containers have the same address. So a caller with credentials proves that in its greeting,
 * and does not wait. The others are admitted round-robin by address, and within one address by the length of
 * the greeting. bounded-listener.ts limits the rate of new connections. plugin/roles/waiting-room.h does the
 * same for etcd and the targets.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import type { RequestListener } from 'node:http';
import type { Server, Socket } from 'node:net';
import { Duplex } from 'node:stream';

/** `unauthenticated`: waits for admission. `invited`: does not wait. `trusted`: has no limits at all. */
export type CallerKind = 'unauthenticated' | 'invited' | 'trusted';

export interface WaitingRoomOptions {
  readonly admissionsPerSecond: number;
  /** Must cost little: it runs for each connection. Never rejects. Default: all are unauthenticated. */
  readonly kindOfCaller?: (greeting: Buffer) => Promise<CallerKind>;
}

/** With this number of guests, each new connection ends the oldest one. */
export const MAX_GUESTS = 1024;
/** The burst size: after a quiet period, this many unauthenticated callers are admitted without waiting. */
export const ADMISSIONS_AT_ONCE = 64;
/** The time limit for waiting. The same limit applies again after the admission. */
const STAY_MS = 15_000;
/** A handshake and a join request have about 3 KiB together. */
const GUEST_BYTES = 8192;
/** A smaller chunk is counted as this many bytes, because the cost of a read does not depend on its size. */
const PIECE_BYTES = 128;

/** For how many addresses and kinds the last admission is remembered. The oldest are forgotten first. */
const REMEMBERED_ADMISSIONS = 8192;

/** The queue in which a guest waits. A kind is the combination of an address and the length of a greeting. */
interface Ticket {
  readonly address: string;
  readonly kind: string;
  /** A random tie breaker, so that an unauthenticated caller cannot arrange to win a tie. */
  readonly lot: number;
}

/**
 * The order of admissions. A caller can choose its kind and when it connects, but cannot undo an earlier
 * admission.
 */
class AdmissionOrder {
  /** Address or kind -> number of its last admission. The oldest is first. */
  readonly #lastAdmissions = new Map<string, number>();
  #count = 0;

  note({ address, kind }: Ticket): void {
    this.#count += 1;
    for (const key of [address, kind]) {
      this.#lastAdmissions.delete(key);
      this.#lastAdmissions.set(key, this.#count);
    }
    for (const oldest of this.#lastAdmissions.keys()) {
      if (this.#lastAdmissions.size <= REMEMBERED_ADMISSIONS) return;
      this.#lastAdmissions.delete(oldest);
    }
  }

  forget({ address, kind }: Ticket): void {
    this.#lastAdmissions.delete(address);
    this.#lastAdmissions.delete(kind);
  }

  comesBefore(one: Ticket, other: Ticket): boolean {
    const last = (key: string) => this.#lastAdmissions.get(key) ?? 0;
    const byAddress = last(one.address) - last(other.address);
    return (byAddress || last(one.kind) - last(other.kind) || one.lot - other.lot) < 0;
  }
}

/**
 * Takes over the new connections of the server. Its listeners for `connection` get them when they are
 * admitted.
 */
export class WaitingRoom {
  readonly #options: WaitingRoomOptions;
  readonly #serve: (connection: Duplex) => void;
  /** The oldest is first. */
  readonly #guests = new Set<Guest>();
  /** Node does not tell which connection is below a TLS socket. */
  readonly #current = new AsyncLocalStorage<Guest>();
  readonly #order = new AdmissionOrder();
  #admissionsLeft = ADMISSIONS_AT_ONCE;
  #refilledAt = performance.now();
  #admissionTimer: NodeJS.Timeout | undefined;

  constructor(server: Server, options: WaitingRoomOptions) {
    this.#options = options;
    const listeners = server.listeners('connection');
    this.#serve = (connection) => {
      for (const listener of listeners) Reflect.apply(listener, server, [connection]);
    };
    server.removeAllListeners('connection').on('connection', (socket: Socket) => {
      this.#receive(socket);
    });
  }

  /**
   * Removes the limits of the current connection, and does not count its admission. Call it in an event
   * handler of a connection that has authenticated.
   */
  trustCurrent(): void {
    const guest = this.#current.getStore();
    if (!guest) return;
    guest.endLimits();
    this.#order.forget(guest.ticket);
    this.#admissionsLeft += 1;
    this.#admitNext();
  }

  /** Ends the connections that wait. */
  close(): void {
    for (const guest of this.#guests) this.#drop(guest);
  }

  #receive(socket: Socket): void {
    const [oldest] = this.#guests;
    if (oldest && this.#guests.size >= MAX_GUESTS) this.#drop(oldest);
    const guest = new Guest(socket);
    this.#guests.add(guest);
    socket.once('close', () => this.#guests.delete(guest));
    socket.once('data', (greeting: Buffer) => void this.#onGreeting(guest, greeting));
  }

  #drop(guest: Guest): void {
    this.#guests.delete(guest);
    guest.socket.destroy();
  }

  async #onGreeting(guest: Guest, greeting: Buffer): Promise<void> {
    const kind = (await this.#options.kindOfCaller?.(greeting)) ?? 'unauthenticated';
    if (guest.socket.destroyed) return;
    if (kind === 'unauthenticated') {
      guest.wait(greeting);
      if (this.#admissionTimer === undefined) this.#admitNext();
      return;
    }
    this.#guests.delete(guest);
    this.#serve(kind === 'trusted' ? guest.release() : guest.limited());
  }

  #admitNext(): void {
    const { admissionsPerSecond } = this.#options;
    const now = performance.now();
    this.#admissionsLeft = Math.min(
      ADMISSIONS_AT_ONCE,
      this.#admissionsLeft + ((now - this.#refilledAt) / 1000) * admissionsPerSecond,
    );
    this.#refilledAt = now;
    clearTimeout(this.#admissionTimer);
    this.#admissionTimer = undefined;
    for (let guest = this.#nextGuest(); guest; guest = this.#nextGuest()) {
      if (this.#admissionsLeft < 1) {
        const admit = this.#admitNext.bind(this);
        this.#admissionTimer = this.#current.exit(() =>
          setTimeout(admit, 1000 / admissionsPerSecond).unref(),
        );
        return;
      }
      this.#admissionsLeft -= 1;
      this.#order.note(guest.ticket);
      this.#guests.delete(guest);
      this.#current.run(guest, this.#serve, guest.limited());
    }
  }

  #nextGuest(): Guest | undefined {
    let next: Guest | undefined;
    for (const guest of this.#guests) {
      if (!guest.isWaiting || guest.socket.destroyed) continue;
      if (!next || this.#order.comesBefore(guest.ticket, next.ticket)) next = guest;
    }
    return next;
  }
}

/** A connection that has not proved who it is. */
class Guest {
  readonly socket: Socket;
  /** True if the guest has sent its greeting, and waits for admission. */
  isWaiting = false;
  ticket: Ticket = { address: '', kind: '', lot: 0 };
  /** The bytes that the server has not read yet. */
  #received: Buffer = Buffer.alloc(0);
  #bytesLeft = GUEST_BYTES;
  readonly #deadline: NodeJS.Timeout;
  #stream: Duplex | null = null;

  constructor(socket: Socket) {
    this.socket = socket;
    this.#deadline = setTimeout(() => socket.destroy(), STAY_MS).unref();
    socket.on('error', () => undefined).on('data', this.#onData);
    socket.on('end', this.#onEnd).once('close', () => {
      clearTimeout(this.#deadline);
      // After a normal close, keep the stream: a tunnel must still read the buffered data.
      if (!socket.readableEnded || !socket.writableFinished) this.#stream?.destroy();
    });
  }

  readonly #onData = (piece: Buffer): void => {
    const cost = Math.max(piece.length, PIECE_BYTES);
    if (this.#stream === null) {
      this.#bytesLeft -= cost;
      if (this.#bytesLeft < 0) this.socket.destroy();
      else this.#received = Buffer.concat([this.#received, piece]);
      return;
    }
    // The end of a valid handshake can arrive together with a long request, so the rest is kept.
    const allowed = piece.subarray(0, Math.max(0, this.#bytesLeft));
    this.#bytesLeft -= cost;
    if (this.#bytesLeft <= 0) this.socket.pause().unshift(piece.subarray(allowed.length));
    if (!this.#stream.push(allowed)) this.socket.pause();
  };

  readonly #onEnd = (): void => {
    if (this.#stream) this.#stream.push(null);
    else this.socket.destroy();
  };

  wait(greeting: Buffer): void {
    const address = this.socket.remoteAddress ?? '';
    this.ticket = { address, kind: `${address} ${String(greeting.length)}`, lot: Math.random() };
    this.isWaiting = true;
  }

  /** Returns a stream that enforces the limits on this connection. */
  limited(): Duplex {
    const { socket } = this;
    this.#deadline.refresh();
    this.#stream = new Duplex({
      read: () => this.#bytesLeft > 0 && socket.resume(),
      write: (chunk: Buffer, _encoding, done) => socket.write(chunk, done),
      final: (done) => socket.end(done),
      destroy(reason, done) {
        socket.destroy();
        done(reason);
      },
    });
    this.#stream.push(this.#received);
    return this.#stream;
  }

  endLimits(): void {
    clearTimeout(this.#deadline);
    this.#bytesLeft = Infinity;
    this.socket.resume();
  }

  /** Returns the plain socket without limits, which is faster. */
  release(): Socket {
    clearTimeout(this.#deadline);
    this.socket.off('data', this.#onData).off('end', this.#onEnd).pause().unshift(this.#received);
    return this.socket;
  }
}

/**
 * Answers the first request of each connection, and then closes it. One packet can contain hundreds of
 * requests.
 */
export function answerOnce(answer: RequestListener): RequestListener {
  const answered = new WeakSet<Duplex>();
  return (request, response) => {
    if (answered.has(request.socket)) return;
    answered.add(request.socket);
    response.shouldKeepAlive = false;
    answer(request, response);
  };
}
