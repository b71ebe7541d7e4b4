import { describe, expect, it } from 'vitest';
import { createInstance, keysOf, policySubjectOf } from '../../../../../src/registrator/policies/policy.js';
import { splitTags } from '../../../../../src/registrator/policies/built-in/service-labels.js';
import { services } from '../../../../../src/registrator/policies/built-in/services.js';

const node = { id: 'n1', hostname: 'hostname', address: '192.168.1.102' };

interface Given {
  readonly name?: string;
  readonly image?: string;
  readonly env?: readonly string[];
  readonly labels?: Readonly<Record<string, string>>;
  /**
   * By port, for example `6379/tcp`: its bindings as `ip:port`. Without bindings the port is only exposed.
   */
  readonly ports?: Readonly<Record<string, readonly string[]>>;
  readonly networks?: Readonly<Record<string, object>>;
  readonly state?: object;
  readonly mode?: string;
  readonly more?: object;
}

/** What the last call of `registered` has said. */
let said: string[];

async function registered(given: Given, config: object = {}): Promise<Record<string, unknown>> {
  const ports = given.ports ?? {};
  const bindings = Object.entries(ports).map(([port, at]) => {
    const parsed = at.map((one) => {
      const colon = one.lastIndexOf(':');
      return { HostIp: one.slice(0, colon), HostPort: one.slice(colon + 1) };
    });
    return [port, parsed.length === 0 ? null : parsed];
  });
  const inspect = {
    Name: `/${given.name ?? 'redis.0'}`,
    Config: {
      Image: given.image ?? 'progrium/redis',
      Env: given.env ?? [],
      Labels: given.labels ?? {},
      ExposedPorts: Object.fromEntries(Object.keys(ports).map((port) => [port, {}])),
    },
    ...given.more,
    State: given.state ?? { Running: true },
    HostConfig: { NetworkMode: given.mode ?? 'default' },
    NetworkSettings: {
      Ports: Object.fromEntries(bindings) as unknown,
      Networks: given.networks ?? { bridge: { IPAddress: '172.17.0.2' } },
    },
  };
  const policy = createInstance(services, 'test', config);
  said = [];
  const remarks = {
    problem: (text: string) => said.push(`problem: ${text}`),
    expected: (text: string) => said.push(`expected: ${text}`),
    ifTaken: () => undefined,
  };
  const keys = keysOf(await policy.run(policySubjectOf('container', 'c1', inspect, node), remarks));
  return Object.fromEntries(
    [...keys].map(([key, value]) => [key, value.startsWith('{') ? JSON.parse(value) : value]),
  );
}

const plain = { layout: 'address', prefix: '/p' };
const redis: Given = { ports: { '6379/tcp': ['0.0.0.0:10000'] } };
const nginx: Given = {
  name: 'nginx.0',
  image: 'nginx',
  ports: { '443/tcp': ['0.0.0.0:4443'], '80/tcp': ['0.0.0.0:8000'] },
};

describe('services of containers', () => {
  it('have tags without the spaces around them', async () => {
    const given = { ...redis, env: ['SERVICE_TAGS=aa, bb ,c\\, d, '] };
    expect(Object.values(await registered(given, { tags: 'e, aa' }))).toMatchObject([
      { tags: ['aa', 'bb', 'c, d', 'e'] },
    ]);
  });

  it.each<[string, Record<string, string[]>, RegExp]>([
    ['is a port of the host', { '22/tcp': ['0.0.0.0:80'] }, /publish the port/],
    ['is published only for IPv6', { '80/tcp': [':::8080'] }, /not only at ::/],
  ])('get no other port if the one in their label %s', async (_what, ports, remedy) => {
    const found = await registered({ ports, labels: { SERVICE_80_NAME: 'web' } }, plain);
    expect(Object.keys(found).filter((key) => key.startsWith('/p/web/'))).toEqual([]);
    expect(said).toEqual([expect.stringMatching(remedy)]);
  });

  it('have the name of the image, and the published address', async () => {
    expect(await registered(redis, plain)).toEqual({
      '/p/redis/hostname:redis.0:6379': '192.168.1.102:10000',
    });
    expect(await registered({ ...redis, image: 'host:5000/a/redis:7@sha256:01' }, plain)).toEqual({
      '/p/redis/hostname:redis.0:6379': '192.168.1.102:10000',
    });
  });

  it('are not registered while the engine waits to restart their container', async () => {
    const state = { Running: true, Restarting: true };
    expect(await registered({ ...redis, mode: 'host', state }, plain)).toEqual({});
  });

  it('have the first address that other hosts can reach if a port is published at several addresses', async () => {
    const ports = { '6379/tcp': ['10.0.0.5:8080', '127.0.0.1:8080'] };
    expect(Object.values(await registered({ ...redis, ports }, plain))).toEqual(['10.0.0.5:8080']);
    // The engine sorts the addresses, but other hosts cannot use the first one.
    const sorted = { '6379/tcp': ['127.0.0.1:8080', '192.168.1.5:8080'] };
    expect(Object.values(await registered({ ...redis, ports: sorted }, plain))).toEqual(['192.168.1.5:8080']);
  });

  it('have the name, tags and attributes that the container declares', async () => {
    const env = ['SERVICE_NAME=db', 'SERVICE_TAGS=master,backups', 'SERVICE_REGION=us2'];
    expect(await registered({ ...redis, env }, { attributes: 'region' })).toEqual({
      '/openebs/services/db/hostname:redis.0:6379': {
        id: 'hostname:redis.0:6379',
        name: 'db',
        address: '192.168.1.102',
        port: 10000,
        protocol: 'tcp',
        tags: ['master', 'backups'],
        attributes: { region: 'us2' },
      },
    });
  });

  it('have the port in their names if there are several ports, unless a port has its own name', async () => {
    expect(Object.keys(await registered(nginx, plain)).toSorted()).toEqual([
      '/p/nginx-443/hostname:nginx.0:443',
      '/p/nginx-80/hostname:nginx.0:80',
    ]);
    const env = [
      'SERVICE_443_NAME=https',
      'SERVICE_443_ID=https.12345',
      'SERVICE_443_SNI=enabled',
      'SERVICE_80_NAME=http',
      'SERVICE_TAGS=www',
    ];
    expect(await registered({ ...nginx, env }, plain)).toEqual({
      '/p/https/https.12345': '192.168.1.102:4443',
      '/p/http/hostname:nginx.0:80': '192.168.1.102:8000',
    });
    const all = await registered({ ...nginx, env }, { prefix: '/p', attributes: 'sni' });
    expect(all['/p/https/https.12345']).toMatchObject({ tags: ['www'], attributes: { sni: 'enabled' } });
    expect(all['/p/http/hostname:nginx.0:80']).toMatchObject({ tags: ['www'], attributes: {} });
  });

  it.each([
    ['a label rather than a variable', { env: ['SERVICE_NAME=a'], labels: { SERVICE_NAME: 'b' } }, 'b'],
    [
      'metadata of the port rather than of all ports',
      { labels: { SERVICE_NAME: 'a' }, env: ['SERVICE_6379_NAME=b'] },
      'b',
    ],
    [
      'metadata of the protocol rather than of the port',
      { env: ['SERVICE_6379_TCP_NAME=b', 'SERVICE_6379_NAME=a'] },
      'b',
    ],
    ['no metadata of another port', { env: ['SERVICE_80_NAME=b', 'SERVICE_NAME=a'] }, 'a'],
    ['no metadata of another protocol', { env: ['SERVICE_6379_UDP_NAME=b', 'SERVICE_NAME=a'] }, 'a'],
  ])('use %s', async (_, declared, name) => {
    expect(Object.keys(await registered({ ...redis, ...declared }, plain))).toEqual([
      `/p/${name}/hostname:redis.0:6379`,
    ]);
  });

  it.each([
    ['ignored, whatever the value', { ...redis, env: ['SERVICE_IGNORE=false'] }, {}],
    ['ignored on their port', { ...redis, labels: { SERVICE_6379_IGNORE: '1' } }, {}],
    ['without a name, if only named ones are registered', redis, { explicit: true }],
    ['exposed but not published', { ports: { '6379/tcp': [] } }, {}],
    ['stopped', { ...redis, state: { Running: false } }, {}],
    ['paused', { ...redis, state: { Running: true, Paused: true } }, {}],
    ['being stopped', { ...redis, state: { Running: true, Stopping: true } }, {}],
    [
      'starting, according to their health check',
      { ...redis, state: { Running: true, Health: { Status: 'starting' } } },
      {},
    ],
    ['unhealthy', { ...redis, state: { Running: true, Health: { Status: 'unhealthy' } } }, {}],
  ])('are not registered when they are %s', async (_, given, config) => {
    expect(await registered(given, config)).toEqual({});
  });

  const oneOff = { 'com.docker.compose.oneoff': 'True' };
  const hostNetwork = { mode: 'host', networks: {} };

  it.each<[Given, object, RegExp]>([
    [{ ...redis, env: ['SERVICE_IGNORE=1'] }, {}, /^expected: .*SERVICE_IGNORE/],
    [redis, { explicit: true }, /^expected: .*no SERVICE_NAME/],
    [{ ...redis, labels: oneOff }, {}, /^expected: .*compose run/],
    [{ ...redis, state: { Running: true, Paused: true } }, {}, /^expected: .*paused/],
    [{ ...redis, state: { Running: true, Stopping: true } }, {}, /^expected: .*stop signal/],
    [
      { ...redis, state: { Running: true, Health: { Status: 'unhealthy' } } },
      {},
      /^expected: .*health check fails/,
    ],
    [{ ports: { '80/tcp': [] }, env: ['SERVICE_NAME=a'] }, {}, /^problem: .*no reachable port: publish/],
    [{ env: ['SERVICE_NAME=a'], mode: 'container:abc' }, {}, /^problem: .*no reachable port/],
    [{ ...hostNetwork, env: ['SERVICE_NAME=a'] }, {}, /^problem: .*SERVICE_80_NAME/],
    [{ ports: { '53/tcp': [] }, env: ['SERVICE_53_UDP_NAME=a'] }, {}, /^problem: .*port 53\/udp/],
    [{ ...redis, env: ['SERVICE_NETWORK=front'] }, { internal: true }, /^problem: .*"front", only on bridge/],
    [{ ...redis, networks: {} }, { internal: true }, /^problem: .*no address of its own/],
  ])('have a reason if they are not registered: %j %j', async (given, config, reason) => {
    expect(await registered(given, config)).toEqual({});
    expect(said).toEqual([expect.stringMatching(reason)]);
  });

  it.each([
    ['SERVICE_443_NAME=tls', /^problem: .*port 443/],
    ['SERVICE_ID=host:other:80', /^problem: .*SERVICE_ID is not used/],
    ['SERVICE_TOKEN=x', /^expected: .*"attributes".*token$/],
    ['SERVICE_CHECK_SCRIPT=true', /^problem: .*always critical/],
    ['SERVICE_CHECK_HTPP=/', /^problem: check_htpp is no option/],
    [`SERVICE_LONG=${'x'.repeat(513)}`, /^problem: .*no room for long/],
  ])('have a reason for each label without effect (%#)', async (variable, reason) => {
    expect(
      Object.keys(await registered({ ...redis, env: [variable] }, { layout: 'consul', attributes: 'long' })),
    ).toHaveLength(1);
    expect(said).toEqual([expect.stringMatching(reason)]);
  });

  it('have no reason if the container has no service, or does not run', async () => {
    for (const given of [
      { ports: { '80/tcp': [] }, env: ['SERVICE_1_URL=x'] },
      { ...redis, state: {} },
      redis,
    ]) {
      await registered(given);
      expect(said).toEqual([]);
    }
  });

  it('need no exposed port where none has to be published', async () => {
    const env = [
      'SERVICE_9042_NAME=cql',
      'SERVICE_53_UDP_NAME=dns',
      'SERVICE_1_URL=x',
      'SERVICE_70000_NAME=x',
    ];
    expect(await registered({ ...hostNetwork, env }, plain)).toEqual({
      '/p/cql/hostname:redis.0:9042': '192.168.1.102:9042',
      '/p/dns/hostname:redis.0:53:udp': '192.168.1.102:53',
    });
    expect(Object.values(await registered({ env }, { ...plain, internal: true }))).toEqual([
      '172.17.0.2:9042',
      '172.17.0.2:53',
    ]);
  });

  it('find a network by its name in the Compose file', async () => {
    const labels = { 'com.docker.compose.project': 'shop', SERVICE_NETWORK: 'front' };
    const networks = { shop_back: { IPAddress: '10.5.0.2' }, shop_front: { IPAddress: '10.6.0.2' } };
    expect(
      Object.values(await registered({ ...redis, labels, networks }, { ...plain, internal: true })),
    ).toEqual(['10.6.0.2:6379']);
  });

  it('have the name of the tag, or of their container, if it was started by the ID of its image', async () => {
    const id = 'ab12'.repeat(16);
    const nameOf = async (image: string, ImageTags: string[], config = {}) => {
      const found = await registered(
        { ...redis, image, more: { Image: `sha256:${id}`, ImageTags } },
        { ...plain, ...config },
      );
      return Object.keys(found)[0]?.split('/')[2];
    };
    for (const image of [`sha256:${id}`, id, id.slice(0, 12), `sha256:${id.slice(0, 5)}`]) {
      expect(await nameOf(image, ['team/shop:2'])).toBe('shop');
      expect(await nameOf(image, [])).toBe('redis.0');
    }
    expect(await nameOf('cafe', [])).toBe('cafe');
    expect(await nameOf(`sha256:${id}`, ['shop:2'], { compatible: true })).toBe('sha256');
  });

  it('of "docker compose run" are registered with the option compatible', async () => {
    expect(await registered({ ...redis, labels: oneOff }, { compatible: true })).not.toEqual({});
  });

  it('are registered when they are healthy, and also when they are unhealthy if the option healthyOnly is off', async () => {
    const state = (Status: string) => ({ ...redis, state: { Running: true, Health: { Status } } });
    expect(await registered(state('healthy'), plain)).not.toEqual({});
    expect(await registered(state('unhealthy'), { ...plain, healthyOnly: false })).not.toEqual({});
  });

  it('have the tag udp for UDP ports', async () => {
    const found = await registered({
      image: 'dns',
      name: 'dns',
      ports: { '53/udp': ['0.0.0.0:53'], '53/tcp': ['0.0.0.0:53'] },
    });
    expect(Object.values(found)).toMatchObject([
      { id: 'hostname:dns:53', name: 'dns-53', tags: [] },
      { id: 'hostname:dns:53:udp', name: 'dns-53', tags: ['udp'] },
    ]);
  });

  it('are registered for each binding, but once if IPv4 and IPv6 have the same port', async () => {
    const ports = { '80/tcp': ['0.0.0.0:8080', ':::8080', '10.1.2.3:8081', '2001:db8::1:8082'] };
    expect(await registered({ ...nginx, ports }, plain)).toEqual({
      '/p/nginx/hostname:nginx.0:80': '192.168.1.102:8080',
      '/p/nginx/hostname:nginx.0:80:8081': '10.1.2.3:8081',
      '/p/nginx/hostname:nginx.0:80:8082': '[2001:db8::1]:8082',
    });
  });

  it('have the port of the right family if the engine has chosen different ports for IPv4 and IPv6', async () => {
    const ports = { '80/tcp': ['0.0.0.0:32769', ':::32768'] };
    expect(await registered({ ...nginx, ports }, plain)).toEqual({
      '/p/nginx/hostname:nginx.0:80': '192.168.1.102:32769',
    });
    expect(await registered({ ...nginx, ports }, { ...plain, ip: '2001:db8::2' })).toEqual({
      '/p/nginx/hostname:nginx.0:80': '[2001:db8::2]:32768',
    });
    const onlyIPv6 = { ...nginx, ports: { '80/tcp': [':::32768'] } };
    expect(await registered(onlyIPv6, plain)).toEqual({});
    expect(await registered(onlyIPv6, { ...plain, compatible: true })).toEqual({
      '/p/nginx/hostname:nginx.0:80': '192.168.1.102:32768',
    });
  });

  it('have the address from the settings or from a label', async () => {
    expect(await registered(redis, { ...plain, ip: '10.0.0.1' })).toEqual({
      '/p/redis/hostname:redis.0:6379': '10.0.0.1:10000',
    });
    const labels = { 'io.rancher.container.ip': '10.42.1.2/16' };
    expect(
      await registered(
        { ...redis, labels },
        { ...plain, ip: '10.0.0.1', ipLabel: 'io.rancher.container.ip' },
      ),
    ).toEqual({
      '/p/redis/hostname:redis.0:6379': '10.42.1.2:10000',
    });
  });

  it('have the address on the configured network if the option internal is set', async () => {
    const within = { ...plain, internal: true };
    const two = {
      ...redis,
      networks: { app: { IPAddress: '10.5.0.2' }, back: { GlobalIPv6Address: 'fd00::2' } },
    };
    expect(await registered({ ports: { '6379/tcp': [] } }, within)).toEqual({
      '/p/redis/hostname:redis.0:6379': '172.17.0.2:6379',
    });
    expect(Object.values(await registered(two, within))).toEqual(['10.5.0.2:6379']);
    expect(Object.values(await registered(two, { ...within, network: 'back' }))).toEqual(['[fd00::2]:6379']);
    const networks = { ingress: { IPAddress: '10.0.0.3' }, shop: { IPAddress: '10.5.0.3' } };
    expect(Object.values(await registered({ ...redis, networks }, within))).toEqual(['10.5.0.3:6379']);
    const labels = { SERVICE_NETWORK: 'app' };
    expect(Object.values(await registered({ ...two, labels }, { ...within, network: 'back' }))).toEqual([
      '10.5.0.2:6379',
    ]);
    const env = ['SERVICE_NETWORK=app'];
    expect(Object.values(await registered({ ...two, env }, { ...within, network: 'back' }))).toEqual([
      '10.5.0.2:6379',
    ]);
    expect(await registered(two, { ...within, network: 'none' })).toEqual({});
  });

  it('are registered with their exposed ports if their container uses the network of the host', async () => {
    const given = { ports: { '6379/tcp': [] }, mode: 'host', networks: { host: { IPAddress: '' } } };
    expect(await registered(given, plain)).toEqual({
      '/p/redis/hostname:redis.0:6379': '192.168.1.102:6379',
    });
  });

  it('have the keys that CoreDNS reads if the layout is skydns', async () => {
    expect(await registered(redis, { layout: 'skydns', domain: 'cluster.local' })).toEqual({
      '/skydns/local/cluster/redis/hostname-redis-0-6379-666885fb': {
        host: '192.168.1.102',
        port: 10000,
        ttl: 30,
        group: 'redis.cluster.local',
      },
    });
  });

  it.each([
    ['foo\\,bar', ['foo,bar']],
    [',,,,foo,,,bar,,,,', ['foo', 'bar']],
    [',,\\,,,', [',']],
    ['', []],
  ])('have tags separated by commas: %s', (text, tags) => {
    expect(splitTags(text)).toEqual(tags);
  });

  it('have passwords in the check for Consul, but not in attributes', async () => {
    const env = ['SERVICE_CHECK_SCRIPT=curl -f http://u:p@$SERVICE_IP:$SERVICE_PORT/'];
    expect(await registered({ ...redis, env }, { layout: 'consul' })).toMatchObject({
      'consul:/hostname:redis.0:6379': { Check: { Status: 'critical', TTL: '24h' } },
    });
    expect(await registered({ ...redis, env }, { layout: 'consul', scripts: true })).toMatchObject({
      'consul:/hostname:redis.0:6379': {
        Check: { Args: ['/bin/sh', '-c', 'curl -f http://u:p@192.168.1.102:10000/'] },
        Meta: {},
      },
    });
    expect(JSON.stringify(await registered({ ...redis, env }))).not.toContain('u:p');
  });

  describe.each(['json', 'consul'])('in the layout %s', (layout) => {
    const declared = {
      SERVICE_ROLE_KEY: 'hunter2',
      SERVICE_BASE64_APP: 'hunter2',
      SERVICE_6379_KEY: 'hunter2',
      SERVICE_6379_TCP_X: 'hunter2',
      SERVICE_CHECK_KEY: 'hunter2',
      SERVICE_REGION: 'eu',
      SERVICE_6379_TOKEN_KIND: 'jwt',
      SERVICE_NAME: 'cache',
    };
    const env = Object.entries(declared).map((pair) => pair.join('='));
    const attributesOf = (keys: object) =>
      Object.values(keys).map((value: Record<string, unknown>) => value['attributes'] ?? value['Meta']);

    it.each([{ env }, { labels: declared }])(
      'have only the attributes that the option names',
      async (given) => {
        const byDefault = await registered({ ...redis, ...given }, { layout });
        expect(attributesOf(byDefault)).toEqual([{}]);
        expect(JSON.stringify(byDefault)).toContain('cache');
        expect(said.join()).toMatch(/option "attributes" does not name them: role_key, /);
        expect(JSON.stringify([byDefault, said])).not.toContain('hunter2');
        const named = await registered({ ...redis, ...given }, { layout, attributes: 'REGION, token_kind' });
        expect(attributesOf(named)).toEqual([{ region: 'eu', token_kind: 'jwt' }]);
      },
    );
  });

  it('have the path of a check only at Consul', async () => {
    const given = { ...redis, env: ['SERVICE_CHECK_HTTP=/health?key=hunter2'] };
    expect(JSON.stringify(await registered(given))).not.toContain('hunter2');
    expect(JSON.stringify(await registered(given, { layout: 'consul' }))).toContain('/health?key=hunter2');
  });

  it.each(['SERVICE_REGION', 'zone,80_region', '*', 'zone region'])(
    'refuse the attributes %s',
    (attributes) => {
      expect(() => createInstance(services, 'test', { attributes })).toThrow('as in "region,version"');
    },
  );

  it('are all registered if several ports have the same SERVICE_ID', async () => {
    const env = ['SERVICE_ID=one', 'SERVICE_NAME=web'];
    const ports = { ...nginx.ports, '53/udp': ['0.0.0.0:53'], '53/tcp': ['0.0.0.0:53'] };
    expect(Object.keys(await registered({ ...nginx, ports, env }, { layout: 'consul' })).toSorted()).toEqual([
      'consul:/one',
      'consul:/one-443',
      'consul:/one-53-udp',
      'consul:/one-80',
    ]);
  });

  it('are registered if a container publishes thousands of ports', async () => {
    const ports = Object.fromEntries(
      Array.from({ length: 5000 }, (_, port) => [`${String(port + 1)}/tcp`, [`0.0.0.0:${String(port + 1)}`]]),
    );
    expect(Object.keys(await registered({ ...redis, ports }, plain))).toHaveLength(5000);
  });

  it('are not registered while the host has no address', async () => {
    const policy = createInstance(services, 'test', plain);
    const inspect = {
      Name: '/web',
      Config: { Image: 'web' },
      State: { Running: true },
      NetworkSettings: { Ports: { '80/tcp': [{ HostIp: '0.0.0.0', HostPort: '80' }] } },
    };
    const subject = policySubjectOf('container', 'c1', inspect, { ...node, address: '' });
    expect(keysOf(await policy.run(subject)).size).toBe(0);
  });

  it('have valid DNS names, whatever the container is called', async () => {
    const names = async (name: string, domain = 'Shop.Internal') =>
      Object.keys(
        await registered(
          { ...redis, name: 'c', env: [`SERVICE_NAME=${name}`] },
          { layout: 'skydns', domain },
        ),
      );
    expect(await names('Web')).toEqual(['/skydns/internal/shop/web/hostname-c-6379']);
    expect(await names('api.v2')).toEqual(['/skydns/internal/shop/v2/api/hostname-c-6379']);
    expect(await names('a b!')).toEqual(['/skydns/internal/shop/a-b/hostname-c-6379']);
    const [long = ''] = await names('x'.repeat(64));
    expect(long.split('/')[4]).toMatch(/^x{54}-[0-9a-f]{8}$/);
    const idOf = async (name: string) =>
      Object.keys(await registered({ ...redis, name }, { layout: 'skydns' }))[0]
        ?.split('/')
        .at(-1);
    const ids = await Promise.all(['a.b', 'a-b', 'a_b', 'A_b', 'y'.repeat(80)].map(idOf));
    expect(new Set(ids).size).toBe(5);
    for (const id of ids) expect(id).toMatch(/^[a-z0-9_][a-z0-9_-]{0,61}[a-z0-9_]$/);
  });

  it('are the same as those of gliderlabs/registrator if the option compatible is set', async () => {
    const compatible = { ...plain, compatible: true };
    const ignored = { ...nginx, labels: { SERVICE_443_IGNORE: '1' } };
    expect(Object.keys(await registered(ignored, plain))).toEqual(['/p/nginx/hostname:nginx.0:80']);
    expect(Object.keys(await registered(ignored, compatible))).toEqual(['/p/nginx-80/hostname:nginx.0:80']);
    const state = { Running: true, Health: { Status: 'unhealthy' } };
    const ports = { '80/tcp': ['127.0.0.1:8002', '10.0.0.9:8003'] };
    expect(
      await registered({ ...nginx, ports, state }, { ...compatible, ip: '10.0.0.7', prefix: '' }),
    ).toEqual({
      '/nginx/hostname:nginx.0:80': '10.0.0.7:8002',
    });
    expect(Object.values(await registered({ ...nginx, ports }, compatible))).toEqual(['127.0.0.1:8002']);
  });

  it('have the address from a label even if the option internal is set', async () => {
    const given = { ...redis, labels: { ip: '10.42.1.2/16' } };
    expect(Object.values(await registered(given, { ...plain, internal: true, ipLabel: 'ip' }))).toEqual([
      '10.42.1.2:6379',
    ]);
  });

  it('are rejected if they would block the process', async () => {
    const ports = (count: number) =>
      Object.fromEntries(
        Array.from({ length: count }, (_, port) => [`${String(port)}/tcp`, [`0.0.0.0:${String(port + 1)}`]]),
      );
    const labels = (count: number) =>
      Object.fromEntries(
        Array.from({ length: count }, (_, index) => [`SERVICE_${String(index)}X`, 'y'.repeat(20)]),
      );
    await expect(registered({ ports: ports(500), labels: labels(10_000) })).rejects.toThrow(
      'repeated for each of its 500 ports',
    );
    await expect(registered({ ports: ports(65_535), labels: labels(1000) })).rejects.toThrow('65535 ports');
    expect(Object.keys(await registered({ ports: ports(5000), labels: labels(10) }))).toHaveLength(5000);
    // Each port that has a label of its own gets a copy of all tags, and the limit counts each copy.
    const own = Object.fromEntries(
      Array.from({ length: 4000 }, (_, port) => [`SERVICE_${String(port)}_IGNORE`, '1']),
    );
    const tags = { SERVICE_TAGS: 'a,'.repeat(40_000) };
    await expect(registered({ ports: ports(4000), labels: { ...own, ...tags } })).rejects.toThrow(
      /SERVICE_ labels and variables are too long: \d+ characters/,
    );
  });

  it('cannot use the ID of another container', async () => {
    const labels = { SERVICE_ID: 'other-host:victim:80' };
    expect(Object.keys(await registered({ ...redis, labels }, { layout: 'consul' }))).toEqual([
      'consul:/hostname:redis.0:6379',
    ]);
    const ports = { '1/tcp': ['0.0.0.0:1'], '6379/tcp': ['0.0.0.0:2'] };
    const inTwo = await registered(
      { ports, labels: { SERVICE_ID: 'other-host:victim' } },
      { layout: 'consul' },
    );
    expect(Object.keys(inTwo)).toEqual(['consul:/other-host:victim', 'consul:/other-host:victim-6379']);
  });
});
