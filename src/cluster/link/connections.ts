/**
 * Closes the connections to and from hosts that are lost, or no longer trusted. The kernel needs 15 minutes
 * to give up a connection with unsent data, and a container that writes its output to it would block that
 * long.
 */
import type { Socket } from 'node:net';
import type { Ctx } from '../../context.js';
import { sleep } from '../../lib/sleep.js';

/** An open connection to or from another host. */
export interface Connection {
  readonly node: string;
  readonly socket: Socket;
  /**
   * Returns whether the caller is still trusted. Only a connection that the other host has opened has this.
   */
  readonly isTrusted?: () => boolean;
}

const MAX_FAILURES = 2;
/**
 * A connection may be silent for hours. After this time, the kernel's probes end it if the other host is
 * gone.
 */
const PROBE_AFTER_MS = 15_000;

/** The open connections of the link. It checks only while there are any, so an idle host does nothing. */
export class Connections {
  readonly #ctx: Ctx;
  readonly #isLost: (node: string) => Promise<boolean>;
  readonly #open = new Set<Connection>();
  readonly #checkMs: number;
  #isChecking = false;

  /**
   * @param isLost must call the host directly, and never reject. Heartbeats are no evidence, because etcd can
   * run on the lost host
   */
  constructor(ctx: Ctx, isLost: (node: string) => Promise<boolean>, checkMs: number) {
    this.#ctx = ctx;
    this.#isLost = isLost;
    this.#checkMs = checkMs;
  }

  /** Watches a connection until it closes. */
  add(connection: Connection): void {
    this.#open.add(connection);
    connection.socket.setKeepAlive(true, PROBE_AFTER_MS).once('close', () => this.#open.delete(connection));
    if (!this.#isChecking) void this.#checkWhileOpen();
  }

  async #checkWhileOpen(): Promise<void> {
    const { signal } = this.#ctx;
    this.#isChecking = true;
    let failures: ReadonlyMap<string, number> = new Map();
    while (this.#open.size > 0 && !signal.aborted) {
      await sleep(this.#checkMs, signal);
      failures = await this.#countFailures(failures);
      for (const { node, socket, isTrusted } of this.#open)
        if ((failures.get(node) ?? 0) >= MAX_FAILURES || isTrusted?.() === false) socket.destroy();
    }
    this.#isChecking = false;
  }

  /** Returns for each connected host how many checks in a row have failed. */
  async #countFailures(before: ReadonlyMap<string, number>): Promise<ReadonlyMap<string, number>> {
    const nodes = new Set([...this.#open].map(({ node }) => node));
    const counts = [...nodes].map(
      async (node) => [node, (await this.#isLost(node)) ? (before.get(node) ?? 0) + 1 : 0] as const,
    );
    return new Map(await Promise.all(counts));
  }
}
