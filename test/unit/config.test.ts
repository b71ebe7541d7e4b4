import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { z } from 'zod';
import { parseConfig, pluginConfigWith, settingOf } from '../../src/config/config.js';
import { fileSystems } from '../../src/config/values.js';
import { AppError } from '../../src/errors.js';
import { loadSettings } from '../../src/services/list.js';

const root = new URL('../../', import.meta.url);
const pluginConfig = z
  .looseObject({
    env: z.array(
      z.strictObject({
        name: z.string(),
        description: z.string(),
        value: z.string(),
        settable: z.tuple([z.literal('value')]),
      }),
    ),
    interface: z.object({ types: z.array(z.string()), socket: z.string(), protocolScheme: z.string() }),
    propagatedMount: z.string(),
    network: z.object({ type: z.string() }),
    mounts: z.array(z.looseObject({ source: z.string(), destination: z.string() })),
    linux: z.object({ capabilities: z.array(z.string()), allowAllDevices: z.boolean() }),
  })
  .parse(JSON.parse(readFileSync(new URL('config.json', root), 'utf8')));

/** Returns the cells of the table below a heading of docs/security.md. */
function rowsBelow(heading: string): string[][] {
  const section = readFileSync(new URL('docs/security.md', root), 'utf8').split(`## ${heading}\n`)[1] ?? '';
  const table = section.split('\n## ')[0] ?? '';
  const lines = table.split('\n').filter((line) => line.startsWith('|'));
  return lines.slice(2).map((line) =>
    line
      .split(/(?<!\\)\|/)
      .slice(1, -1)
      .map((cell) => cell.trim()),
  );
}

function problemsOf(env: Record<string, string>): string {
  try {
    parseConfig(env);
  } catch (reason) {
    expect(reason).toBeInstanceOf(AppError);
    return (reason as AppError).message;
  }
  throw new Error(`accepted ${JSON.stringify(env)}`);
}

describe('settings', () => {
  it('have valid defaults', () => {
    expect(parseConfig({})).toEqual({
      logLevel: 'info',
      nodeId: '',
      dockerSocket: '/run/docker.sock',
      registersCommand: true,
      cluster: 'etcd',
      etcd: { endpoints: [], port: 23_790 },
      clusterApi: false,
      syslog: { to: null },
      metricsListen: null,
      targetAddress: '127.0.0.1',
      targetPorts: { first: 13_260, last: 14_259 },
      maxVolumes: 500,
      defaults: { sizeBytes: 10 * 1024 ** 3, fs: 'ext4', pool: 'default' },
      access: 'auto',
      placement: {},
      scheduler: { path: null, onFailure: 'built-in' },
      mountTimeoutMs: 25_000,
      drainTimeoutMs: 90_000,
      heartbeatMs: 15_000,
      failoverAfterMs: 30_000,
      ofServices: {},
      vsmIdleMs: 60_000,
      trashKeepMs: 259_200_000,
      memberGraceMs: 300_000,
      discovery: 'multicast',
      dayStart: { minutes: 180, timeZone: '' },
      stateBackup: { everyMs: 21_600_000, keep: 8 },
      events: { maxCount: 10_000, maxAgeMs: 604_800_000, includeRoutine: false },
      policies: { defaults: ['objects', 'services', 'vsm'], directory: '/var/lib/openebs/policies' },
      registry: { closeMode: 'hand-over' },
      consul: { takesOver: false },
      nodeLabels: {},
    });
  });

  it('accept every file system that a volume record can contain', () => {
    for (const fs of fileSystems) expect(parseConfig({ DEFAULT_FS: fs }).defaults.fs).toBe(fs);
  });

  it.each([
    ['5s', 4000, 1000],
    ['10s', 8000, 2000],
    ['20s', 15_000, 5000],
    ['1m', 15_000, 45_000],
  ])('count the heartbeat as a part of FAILOVER_AFTER=%s', (FAILOVER_AFTER, heartbeatMs, failoverAfterMs) => {
    expect(parseConfig({ FAILOVER_AFTER })).toMatchObject({ heartbeatMs, failoverAfterMs });
  });

  it('are frozen, including nested objects', () => {
    const config = parseConfig({ NODE_LABELS: 'rack=r1' });
    for (const part of [config, config.etcd, config.etcd.endpoints, config.defaults, config.events]) {
      expect(Object.isFrozen(part)).toBe(true);
    }
    expect(Object.isFrozen(config.nodeLabels) && Object.isFrozen(config.targetPorts)).toBe(true);
  });

  it('are all read', () => {
    const read = new Set<string>();
    parseConfig(new Proxy({}, { get: (_, name) => void read.add(String(name)) }));
    expect([...read].toSorted()).toEqual(pluginConfig.env.map(({ name }) => name).toSorted());
  });

  it('ignore unknown variables, and use the default for an empty value', () => {
    expect(parseConfig({ PATH: '/bin', DEFAULT_SIZE: '', LOG_LEVEL: ' ' })).toEqual(parseConfig({}));
  });

  it.each(['13260', '14259', '23790', '23792'])(
    'keep the metrics off port %s, which volumes need',
    (port) => {
      expect(problemsOf({ METRICS_LISTEN: `0.0.0.0:${port}` })).toContain('METRICS_LISTEN');
    },
  );

  it('keep only the port of the link out of TARGET_PORTS with an external etcd', () => {
    const external = { ETCD_ENDPOINTS: 'http://10.0.0.1:2379' };
    for (const TARGET_PORTS of ['23000-23791', '23793-24000'])
      expect(() => parseConfig({ ...external, TARGET_PORTS })).not.toThrow();
    for (const TARGET_PORTS of ['23000-23792', '23792-24000'])
      expect(problemsOf({ ...external, TARGET_PORTS })).toContain('ETCD_PORT + 2 = 23792');
    expect(problemsOf({ TARGET_PORTS: '23000-23790' })).toContain('this port and the next two');
  });

  it('reject the settings of an external etcd if CLUSTER=none, and allow the ports of etcd for targets', () => {
    expect(parseConfig({ CLUSTER: 'none', TARGET_PORTS: '23000-24000' }).cluster).toBe('none');
    expect(problemsOf({ TARGET_PORTS: '23000-24000' })).toContain('ETCD_PORT');
    const given = {
      ETCD_ENDPOINTS: 'http://10.0.0.1:2379',
      ETCD_CA_FILE: '/var/lib/ca.pem',
      ETCD_CERT_FILE: '/var/lib/cert.pem',
      ETCD_KEY_FILE: '/var/lib/key.pem',
      ETCD_USER: 'docker',
      ETCD_PASSWORD_FILE: '/var/lib/password',
    };
    const text = problemsOf({ CLUSTER: 'none', ...given });
    for (const name of Object.keys(given)) {
      expect(text).toMatch(new RegExp(`CLUSTER=none uses no etcd: .*\\n.*at ${name}`));
    }
    expect(problemsOf({ CLUSTER: 'raft' })).toContain('CLUSTER');
  });

  it('share the Docker engine only if asked, and only with the etcd of the plugin', () => {
    expect(parseConfig({}).clusterApi).toBe(false);
    expect(parseConfig({ CLUSTER_API: 'on' }).clusterApi).toBe(true);
    expect(problemsOf({ CLUSTER_API: 'on', CLUSTER: 'none' })).toContain('at CLUSTER_API');
    expect(problemsOf({ CLUSTER_API: 'on', ETCD_ENDPOINTS: 'http://10.0.0.1:2379' })).toContain(
      'at CLUSTER_API',
    );
  });

  it('accept the settings of an external etcd', () => {
    const config = parseConfig({
      ETCD_ENDPOINTS: 'https://10.0.0.1:2379, https://etcd.example:2379/',
      ETCD_CA_FILE: '/var/lib/etcd-ca.pem',
      ETCD_USER: 'docker',
      ETCD_PASSWORD_FILE: '/var/lib/secrets/etcd',
    });
    expect(config.etcd).toMatchObject({
      endpoints: ['https://10.0.0.1:2379', 'https://etcd.example:2379'],
      caFile: '/var/lib/etcd-ca.pem',
      user: 'docker',
      passwordFile: '/var/lib/secrets/etcd',
    });
  });

  it('select the policies that run', () => {
    expect(parseConfig({ POLICIES: 'none' }).policies.defaults).toBeNull();
    expect(parseConfig({ POLICIES: 'own' }).policies.defaults).toEqual([]);
    expect(parseConfig({ POLICIES: 'skydns, vsm' }).policies.defaults).toEqual(['skydns', 'vsm']);
  });

  it.each([
    ['LOG_LEVEL', 'loud'],
    ['DATA_DIR', 'disk'],
    ['DATA_DIR', '/'],
    ['DATA_DIR', '/mnt/../etc'],
    ['NODE_ID', 'a/b'],
    ['DOCKER_SOCKET', '/tmp/docker.sock'],
    ['DOCKER_SOCKET', '/run/../etc/docker.sock'],
    ['ETCD_ENDPOINTS', '10.0.0.1:2379'],
    ['ETCD_ENDPOINTS', 'https://user:secret@10.0.0.1:2379'],
    ['ETCD_ENDPOINTS', 'https://10.0.0.1:2379,http://10.0.0.2:2379'],
    ['ETCD_ENDPOINTS', 'https://10.0.0.1:2379/v3'],
    ['ETCD_CA_FILE', '/etc/ca.pem'],
    ['ETCD_CA_FILE', '/var/lib/../../etc/ca.pem'],
    ['ETCD_CERT_FILE', '/var/lib/cert.pem'],
    ['ETCD_USER', 'docker'],
    ['ETCD_PORT', '80'],
    ['ETCD_PORT', '65535'],
    ['ETCD_PORT', '13260'],
    ['ETCD_PORT', '13259'],
    ['TARGET_ADDRESS', '0.0.0.0'],
    ['TARGET_ADDRESS', 'host1'],
    ['METRICS_LISTEN', '9465'],
    ['TARGET_PORTS', '5000'],
    ['TARGET_PORTS', '5000-4000'],
    ['TARGET_PORTS', '5000-70000'],
    ['DEFAULT_SIZE', '10X'],
    ['DEFAULT_SIZE', '1M'],
    ['DEFAULT_SIZE', '65T'],
    ['DEFAULT_FS', 'zfs'],
    ['DEFAULT_POOL', '../x'],
    ['MOUNT_TIMEOUT', '25'],
    ['MOUNT_TIMEOUT', '2h'],
    ['DRAIN_TIMEOUT', '0s'],
    ['EVENTS_MAX_COUNT', '-1'],
    ['EVENTS_MAX_COUNT', '100001'],
    ['EVENTS_MAX_AGE', '7 days'],
    ['EVENTS_NOISE', 'perhaps'],
    ['POLICIES', 'objects,nonsense'],
    ['POLICIES', 'none,objects'],
    ['POLICY_DIR', '/etc/policies'],
    ['POLICY_DIR', '/var/lib/../etc'],
    ['REGISTRY_AT_STOP', 'stay'],
    ['CONSUL_ADDRESS', '127.0.0.1:8500'],
    ['CONSUL_CERT_FILE', '/var/lib/consul.crt'],
    ['CONSUL_TOKEN_FILE', '/etc/token'],
    ['NODE_LABELS', 'rack'],
    ['NODE_LABELS', 'rack=a,rack=b'],
  ])('reject %s=%s and name the setting', (name, value) => {
    expect(problemsOf({ [name]: value })).toContain(name);
  });

  it('require a CA certificate for an etcd with client certificates', () => {
    const pair = { ETCD_CERT_FILE: '/var/lib/cert.pem', ETCD_KEY_FILE: '/var/lib/key.pem' };
    expect(problemsOf(pair)).toContain('need ETCD_CA_FILE');
  });

  it('report all invalid values in one error', () => {
    const text = problemsOf({ LOG_LEVEL: 'loud', DEFAULT_SIZE: '10X', ETCD_PORT: 'x' });
    expect(text).toContain('LOG_LEVEL');
    expect(text).toContain('DEFAULT_SIZE');
    expect(text).toContain('ETCD_PORT');
  });
});

describe('the setting of a service', () => {
  const setting = { name: 'COLOR', description: 'A color', fallback: 'grey', type: z.enum(['grey', 'blue']) };

  it('has its default, and is checked together with the others', () => {
    expect(settingOf(parseConfig({}, [setting]), setting)).toBe('grey');
    expect(settingOf(parseConfig({ COLOR: 'blue' }, [setting]), setting)).toBe('blue');
    expect(() => parseConfig({ COLOR: 'pink', LOG_LEVEL: 'loud' }, [setting])).toThrow(/LOG_LEVEL[^]*COLOR/);
  });

  it('is offered to Docker', () => {
    expect(pluginConfigWith([setting])).toEqual({
      ...pluginConfig,
      env: [
        ...pluginConfig.env,
        { name: 'COLOR', description: 'A color', value: 'grey', settable: ['value'] },
      ],
    });
  });

  it('has a valid default in each service', async () => {
    const all = await loadSettings();
    expect(Object.keys(parseConfig({}, all).ofServices)).toHaveLength(all.length);
  });
});

describe('config.json', () => {
  it('declares a volume driver in the format that the engine expects', () => {
    expect(pluginConfig.interface).toEqual({
      types: ['docker.volumedriver/1.0'],
      socket: 'openebs.sock',
      protocolScheme: 'moby.plugins.http/v1',
    });
    expect(pluginConfig.propagatedMount).toBe('/mnt/openebs');
  });

  it('requests only privileges that docs/security.md explains', () => {
    const explained = rowsBelow('Privileges').map(([privilege]) => privilege);
    expect(explained).toEqual([
      `network \`${pluginConfig.network.type}\``,
      ...pluginConfig.mounts.map(({ source }) => `mount \`${source}\``),
      ...(pluginConfig.linux.allowAllDevices ? ['allow-all-devices'] : []),
      ...pluginConfig.linux.capabilities.map((name) => `\`${name}\``),
    ]);
  });
});
