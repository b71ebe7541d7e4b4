import { describe, expect, it } from 'vitest';
import {
  type BackendStats,
  createBackends,
  type RegistryBackend,
} from '../../../../src/registrator/backends/backend.js';
import { createLogLines } from '../../../support/log-lines.js';

const stats: BackendStats = { wanted: 1, pending: 0, writes: 2, failures: 0, conflicts: [], foreign: [] };
const wanted = { value: 'v', merge: 'min' as const, overwrite: false, source: 'p container c' };

/** A backend that records its calls. */
function recording(): { readonly calls: unknown[]; readonly backend: RegistryBackend } {
  const calls: unknown[] = [];
  const noted = (name: string, ...more: unknown[]) => void calls.push([name, ...more]);
  const backend: RegistryBackend = {
    want: (key, value) => {
      noted('want', key, value?.value ?? null);
    },
    complete: () => {
      noted('complete');
    },
    settled() {
      noted('settled');
      return Promise.resolve();
    },
    stats: () => stats,
    problems: () => [],
    close(how) {
      noted('close', how);
      return Promise.resolve();
    },
  };
  return { calls, backend };
}

describe('the backends of the registry', () => {
  it('receive only the keys of their own scheme, and all calls without a key', async () => {
    const [etcd, consul] = [recording(), recording()];
    const backends = createBackends({ etcd: etcd.backend, consul: consul.backend }, createLogLines().log);
    backends.want('/a/consul:/b', wanted);
    backends.want('consul:/host:web:80', wanted);
    backends.want('consul:/host:web:80', null);
    backends.complete();
    await backends.settled();
    await backends.close('hand-over');
    const all = [['complete'], ['settled'], ['close', 'hand-over']];
    expect(etcd.calls).toEqual([['want', '/a/consul:/b', 'v'], ...all]);
    expect(consul.calls).toEqual([
      ['want', 'consul:/host:web:80', 'v'],
      ['want', 'consul:/host:web:80', null],
      ...all,
    ]);
    expect(backends.stats()).toEqual({ etcd: stats, consul: stats });
  });

  it('log once that a key needs a backend that is not configured', async () => {
    const etcd = recording();
    const { log, lines } = createLogLines();
    const backends = createBackends({ etcd: etcd.backend }, log);
    backends.want('consul:/a', null);
    expect(lines).toEqual([]);
    for (const id of ['a', 'b']) backends.want(`consul:/${id}`, wanted);
    await backends.settled();
    await backends.close('withdraw');
    expect(lines).toMatchObject([{ level: 'warn', key: 'consul:/a', source: wanted.source }]);
    expect(etcd.calls).toEqual([['settled'], ['close', 'withdraw']]);
    expect(backends.stats()).toEqual({ etcd: stats });
  });
});
