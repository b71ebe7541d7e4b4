/**
 * A pass lets a host, or the holder of a join token, skip the waiting room (lib/waiting-room.ts). It travels
 * in the TLS ClientHello, as an ALPN protocol name that no server selects, so the server can check it before
 * the handshake, which costs a hundred times as much. A pass grants nothing else: the certificate or the
 * token is checked as always.
 */
import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto';

/**
 * The holder in the pass of a host begins with this. In any other pass, the holder is the ID of a join token.
 */
export const HOST_PASS = 'host';

/** A pass, as the server finds it. */
export interface LinkPass {
  readonly holder: string;
  /** Anybody on the network path can read a pass, so each pass is valid only once. */
  readonly nonce: string;
  readonly proof: string;
}

const PASS = /openebs-pass\.(host|(?:host-)?[0-9a-f]{12})\.([0-9a-f]{24})\.([0-9a-f]{32})/;
/** In the ClientHello, the ALPN list comes before the key share, which is the only long part. */
const SEARCHED_BYTES = 2048;

/** Returns the options that put a new pass into one TLS connection. */
export function withPass(holder: string, key: string): { readonly ALPNProtocols: string[] } {
  const nonce = randomBytes(12).toString('hex');
  return { ALPNProtocols: ['http/1.1', `openebs-pass.${holder}.${nonce}.${proofOf(nonce, key)}`] };
}

/** Finds the pass in the first bytes of a connection. Returns null if there is none. */
export function findPass(greeting: Buffer): LinkPass | null {
  const [, holder, nonce, proof] = PASS.exec(greeting.toString('latin1', 0, SEARCHED_BYTES)) ?? [];
  return holder === undefined || nonce === undefined || proof === undefined ? null : { holder, nonce, proof };
}

/** True if the pass was made with this key. */
export function isMadeWith({ nonce, proof }: LinkPass, key: string): boolean {
  return timingSafeEqual(Buffer.from(proof), Buffer.from(proofOf(nonce, key)));
}

function proofOf(nonce: string, key: string): string {
  return createHmac('sha256', key.trim()).update(`openebs pass ${nonce}`).digest('hex').slice(0, 32);
}
