import type { Duplex } from 'node:stream';
import { pipeline } from 'node:stream/promises';

/**
 * Copies bytes in both directions. Each direction ends on its own: after `echo x | docker run -i`, the output
 * comes when the input has ended. If one connection breaks, the other one is closed.
 */
export function connectStreams(one: Duplex, other: Duplex): void {
  const copy = (from: Duplex, to: Duplex) => {
    // A late error, after both directions have ended, must not end the process.
    from.on('error', () => undefined);
    // Both pipelines, HTTP and TLS each add listeners. That exceeds Node's default limit, which would print a
    // warning.
    from.setMaxListeners(20);
    pipeline(from, to).catch(() => undefined);
  };
  copy(one, other);
  copy(other, one);
}
