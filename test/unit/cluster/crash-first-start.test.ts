import { createPrivateKey, X509Certificate } from 'node:crypto';
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, describe, expect, it } from 'vitest';
import { ensureCertificates, type Certificates } from '../../../src/cluster/certificates/certificates.js';
import { ensureOwnEtcd } from '../../../src/cluster/members/etcd-container.js';
import type { Ctx } from '../../../src/context.js';
import { createHostPaths } from '../../../src/dataplane/host-paths.js';
import type { RoleContainer, RoleContainers } from '../../../src/dataplane/roles/role-container.js';
import { removeUnfinished } from '../../../src/lib/files.js';
import { hookFailPoints } from '../../../src/lib/fail-points.js';
import { createLog } from '../../../src/log.js';
import { stub } from '../../support/stub.js';
import { MEMORY_DIRECTORY } from '../../support/memory-directory.js';
import { isInSample } from '../../support/exhaustive.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };

afterEach(() => {
  hookFailPoints(null);
});

/**
 * Stops for ever at the n-th fail point, like a process that dies there. @returns whether it reached that
 * point
 */
async function diesAt(at: number, operation: () => Promise<unknown>): Promise<boolean> {
  const { promise: died, resolve } = Promise.withResolvers<boolean>();
  let left = at;
  hookFailPoints(() => {
    if (left-- !== 0) return undefined;
    resolve(true);
    return new Promise<never>(() => undefined);
  });
  const result = await Promise.race([died, operation().then(() => false)]);
  hookFailPoints(null);
  return result;
}

/** A first start on an empty disk, with a fake etcd container that accepts and records each spec. */
function createStart(root: string) {
  const paths = createHostPaths(root, '/mnt');
  const specs: RoleContainer[] = [];
  const status = { role: 'etcd', state: 'ready' as const, error: '', specHash: 'g', image: 'i' };
  const roles = stub<RoleContainers>({
    observe: () => Promise.resolve({ present: true, specHash: 'g', settings: new Map(), status }),
    ensure: (_ctx: Ctx, wanted: RoleContainer) => {
      specs.push(wanted);
      return Promise.resolve(status);
    },
  });
  const targetPorts = { first: 13_260, last: 13_300 };
  const options = { roles, paths, image: 'i', cluster: 'c', port: 23_790, targetPorts, advertise: null };
  const directories = [paths.state, paths.certificates].map((directory) => paths.view(directory));
  return {
    specs,
    directories,
    async run(): Promise<Certificates> {
      for (const directory of directories) await removeUnfinished(directory);
      const certificates = await ensureCertificates(paths.view(paths.certificates), { addresses: [] });
      await ensureOwnEtcd(ctx, { ...options, certificates });
      return certificates;
    },
  };
}

const tokenOf = ({ spec }: RoleContainer): unknown =>
  (JSON.parse(spec.secrets['etcd.json'] ?? '') as Record<string, unknown>)['initial-cluster-token'];

describe('a first start that dies at any fail point', () => {
  it('leaves valid certificates and a single etcd identity for the next start', async () => {
    let points = 0;
    for (let reached = true; reached; points += 1) {
      if (!isInSample(points)) continue;
      const root = mkdtempSync(join(MEMORY_DIRECTORY, 'start-'));
      try {
        mkdirSync(join(root, 'var/lib/openebs'), { recursive: true });
        const start = createStart(root);
        reached = await diesAt(points, () => start.run());
        const { ca, server, peer, client } = await start.run();
        const authority = new X509Certificate(ca);
        for (const { certificate, key } of [server, peer, client]) {
          const leaf = new X509Certificate(certificate);
          expect(leaf.verify(authority.publicKey), `point ${String(points)}`).toBe(true);
          expect(leaf.checkPrivateKey(createPrivateKey(key)), `point ${String(points)}`).toBe(true);
        }
        // All starts must use the same cluster token: with another one, etcd would refuse its own data.
        expect(new Set(start.specs.map(tokenOf)).size, `point ${String(points)}`).toBe(1);
        expect(readFileSync(join(root, 'var/lib/openebs/etcd-incarnation.json'), 'utf8')).toContain(
          '"formed":true',
        );
        const files = start.directories.flatMap((directory) => readdirSync(directory));
        expect(files.filter((name) => name.endsWith('.tmp'))).toEqual([]);
      } finally {
        rmSync(root, { recursive: true });
      }
    }
    // A start writes eight certificate files and two versions of the identity, with a fail point before and
    // after each. The last run does not die.
    expect(points).toBeGreaterThan(20);
  });
});
