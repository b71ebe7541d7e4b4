import { describe, expect, it } from 'vitest';
import { parsePlacement } from '../../../../src/lib/placement.js';
import { rankHosts } from '../../../../src/cluster/scheduler/built-in.js';
import type { CandidateHost, ResourceNeeds, Workload } from '../../../../src/cluster/scheduler/scheduler.js';

const GiB = 2 ** 30;

function host(id: string, more: Partial<CandidateHost> = {}): CandidateHost {
  return {
    id,
    hostname: `${id}-host`,
    unavailableMs: 0,
    isDrained: false,
    labels: {},
    facts: {},
    pools: { default: { sizeBytes: 100 * GiB, freeBytes: 80 * GiB, promisedBytes: 0 } },
    ports: [],
    volumes: [],
    containers: [],
    ...more,
  };
}

function volume(options: Record<string, string>, needs: ResourceNeeds = {}): Workload {
  const placement = parsePlacement({ strategy: 'spread', ...options }, []);
  if (!placement) throw new Error('no placement');
  return {
    kind: 'volume',
    name: 'db',
    from: 'one',
    ...placement,
    needs: { disk: { pool: 'default', bytes: 10 * GiB }, ...needs },
  };
}

/** The chosen host, or the reason why no host is possible. */
function answer(workload: Workload, ...hosts: readonly CandidateHost[]): string {
  const [first] = rankHosts(workload, hosts);
  return first?.isPossible === true ? first.host : (first?.reason ?? '');
}

describe('a host that', () => {
  it.each<[string, Partial<CandidateHost>, Record<string, string>, ResourceNeeds, string]>([
    ['is unavailable', { unavailableMs: 20_400 }, {}, {}, 'has been unavailable for 21 s'],
    ['is drained', { isDrained: true }, {}, {}, 'is drained'],
    ['is not the requested host', {}, { node: 'two' }, {}, 'is not the requested host two'],
    ['has no such label', {}, { constraint: 'disk==ssd' }, {}, 'does not meet disk==ssd: it has no disk'],
    [
      'has another label',
      { labels: { disk: 'hdd' } },
      { constraint: 'disk==ssd' },
      {},
      'does not meet disk==ssd: its disk is hdd',
    ],
    [
      'stores a volume that the new one must avoid',
      { volumes: ['web'] },
      { affinity: 'volume!=w*' },
      {},
      'does not meet volume!=w*: its volume is web',
    ],
    ['has no such pool', { pools: {} }, {}, {}, 'has no pool default'],
    [
      'has too little disk space',
      { pools: { default: { sizeBytes: 100 * GiB, freeBytes: 3 * GiB, promisedBytes: 0 } } },
      {},
      {},
      'has 2 GiB available in pool default, but 10 GiB is needed',
    ],
    [
      'is requested, but has too little disk space for a volume that takes it at once',
      { pools: { default: { sizeBytes: 100 * GiB, freeBytes: 3 * GiB, promisedBytes: 0 } } },
      { node: 'one' },
      { disk: { pool: 'default', bytes: 10 * GiB, atOnce: true } },
      'has 2 GiB available in pool default, but 10 GiB is needed',
    ],
    ['uses the port', { ports: [80] }, {}, { ports: [443, 80] }, 'port 80 is in use'],
    [
      'has too little memory',
      { memory: { bytes: 8 * GiB, usedBytes: 7 * GiB } },
      {},
      { memoryBytes: 2 * GiB },
      'has 1 GiB of memory available, but 2 GiB is needed',
    ],
    [
      'has too few processors',
      { processors: { count: 4, used: 3 } },
      {},
      { processors: 2 },
      'has 1 processor(s) available, but 2 are needed',
    ],
    [
      'has another architecture',
      { facts: { architecture: 'arm64' } },
      {},
      { architecture: 'amd64' },
      'has architecture arm64, but amd64 is needed',
    ],
  ])('%s is rejected', (_what, more, options, ...[needs, reason]) => {
    expect(answer(volume(options, needs), host('one', more))).toBe(reason);
  });

  it('is requested by name can store a volume that is larger than its disk', () => {
    const small = { default: { sizeBytes: 5 * GiB, freeBytes: 4 * GiB, promisedBytes: 0 } };
    expect(answer(volume({ node: 'ONE-host' }), host('one', { pools: small }))).toBe('one');
  });
});

it.each([
  ['disk==ssd'],
  ['disk=ssd'],
  ['constraint:disk==SSD'],
  ['node.labels.disk==s?d'],
  ['engine.labels.disk==*s*'],
  ['disk!=hdd'],
  ['rack!=3'],
  ['disk==ssd,storagedriver==overlay2'],
  ['operatingsystem==debian*'],
  ['node.platform.arch==amd64'],
  ['node==one*'],
  ['node.hostname!=two'],
  ['disk==~hdd'],
])('a matching host meets the condition %s', (constraint) => {
  const facts = { storagedriver: 'overlay2', operatingsystem: 'Debian GNU/Linux 13', architecture: 'amd64' };
  expect(answer(volume({ constraint }), host('one', { labels: { disk: 'ssd' }, facts }))).toBe('one');
});

it('affinity matches volumes, containers and their images', () => {
  const web = host('one', {
    volumes: ['web-data'],
    containers: [{ id: 'c1', name: 'web', image: 'nginx:1.27' }],
  });
  for (const affinity of ['volume==web-data', 'container==web', 'container==c1', 'image==nginx:*'])
    expect(answer(volume({ affinity }), host('two'), web)).toBe('one');
  expect(answer(volume({ affinity: 'container!=web' }), web, host('two'))).toBe('two');
});

describe('strategy', () => {
  const pool = (freeGiB: number, promisedGiB = 0) => ({
    pools: {
      default: { sizeBytes: 100 * GiB, freeBytes: freeGiB * GiB, promisedBytes: promisedGiB * GiB },
    },
  });
  const hosts = [host('one', pool(50)), host('two', pool(90)), host('three', pool(20))];

  it.each([
    ['local', 'one'],
    ['spread', 'two'],
    ['binpack', 'three'],
  ])('%s chooses host %s', (strategy, expected) => {
    expect(answer(volume({ strategy, constraint: 'node!=four' }), ...hosts)).toBe(expected);
  });

  it('local chooses the host with the most space if the requesting host does not meet the conditions', () => {
    expect(answer(volume({ strategy: 'local', constraint: 'node!=one' }), ...hosts)).toBe('two');
  });

  it('random chooses the host by a random number', () => {
    const numbers = [0.5, 0.1, 0.9];
    const [first] = rankHosts(volume({ strategy: 'random' }), hosts, () => numbers.shift() ?? 0);
    expect(first?.host).toBe('two');
  });

  it('counts promised space, not only written data', () => {
    expect(answer(volume({}), host('one', pool(90, 80)), host('two', pool(70)))).toBe('two');
  });

  it('prefers a host that meets a preference over one with more space', () => {
    const ssd = host('three', { ...pool(20), labels: { disk: 'ssd' } });
    expect(answer(volume({ constraint: 'disk==~ssd' }), host('one', pool(90)), ssd)).toBe('three');
  });
});

it('spreads a hundred volumes evenly over equal hosts', () => {
  const kept = new Map(['one', 'two', 'three', 'four'].map((id) => [id, [] as string[]]));
  for (let number = 0; number < 100; number += 1) {
    const hosts = [...kept].map(([id, volumes]) => host(id, { volumes }));
    const [first] = rankHosts({ ...volume({}), name: `v${String(number)}` }, hosts);
    kept.get(first?.host ?? '')?.push(`v${String(number)}`);
  }
  expect([...kept.values()].map(({ length }) => length)).toEqual([25, 25, 25, 25]);
});
