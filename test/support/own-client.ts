/** Connects programs that tests run on lab hosts to the etcd of a cluster, with the product's own client. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Ctx } from '../../src/context.js';
import { attempt } from '../../src/lib/attempt.js';
import { createLog } from '../../src/log.js';
import { createEtcdState } from '../../src/cluster/state/etcd/etcd-state.js';
import type { State } from '../../src/cluster/state/state.js';

/**
 * Like the plugin, the client uses new certificates as soon as they are written. It does not keep the process
 * alive.
 */
export function connectToOwn(
  name: string,
  certificates: string,
  endpoints: readonly string[],
): { readonly ctx: Ctx; readonly state: State } {
  const read = (base: string): Buffer => readFileSync(join(certificates, base));
  const readTls = () => ({
    ca: read('ca.crt'),
    certificate: read('client.crt'),
    key: read('client.key'),
    serverName: 'localhost',
  });
  let tls = readTls();
  const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: name };
  const state = createEtcdState({ endpoints, tls, log: ctx.log });
  setInterval(() => {
    // The disk of a lab host that loses power fails a moment before its processes end.
    const now = attempt(readTls) ?? tls;
    if (now.ca.equals(tls.ca) && now.certificate.equals(tls.certificate)) return;
    tls = now;
    state.renew(tls);
  }, 200).unref();
  return { ctx, state };
}
