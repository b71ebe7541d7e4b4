import { describe, expect, it } from 'vitest';
import { createRandom } from '../../../support/random.js';
import { fileFor, http, type MadeUp, refusal, serversByRule } from '../../../support/routes.js';
import { refusalsOf } from '../../../support/traefik-check.js';
import { everyLabel, randomLabels } from '../../../support/traefik-labels.js';
import { runsOf } from '../../../support/exhaustive.js';

const port = (number: string) => http(`services.s.loadbalancer.server.port=${number}`);
const serversOf = async (containers: MadeUp[], config = {}) =>
  serversByRule((await fileFor(containers, config)).document);

describe('the labels of one container', () => {
  it('give it a router and a service with its name in Compose', async () => {
    const labels = { 'com.docker.compose.project': 'my_shop', 'com.docker.compose.service': 'web' };
    expect(await fileFor([{ labels }])).toMatchObject({
      problems: [],
      document: {
        http: {
          routers: { 'web-my-shop': { rule: 'Host(`web-my-shop`)', service: 'web-my-shop' } },
          services: { 'web-my-shop': { loadBalancer: { servers: [{ url: 'http://10.0.0.1:8080' }] } } },
        },
      },
    });
  });

  it('get the names and the types of Traefik', async () => {
    const labels = http(
      ...[
        'routers.a.rule=Host(`a`)',
        'Routers.A.EntryPoints=web, websecure',
        'routers.a.priority=5',
        'routers.a.tls=true',
      ],
      ...[
        'routers.a.tls.domains[3].sans=*.a,b',
        'routers.a.middlewares=gz@docker,x@file',
        'middlewares.gz.compress=true',
      ],
      ...['services.s.loadbalancer.server.port=443', 'services.s.loadbalancer.server.scheme=https'],
      ...['services.s.loadbalancer.healthcheck.port=80', 'services.s.loadbalancer.healthcheck.interval=10'],
    );
    expect((await fileFor([{ labels }])).document).toEqual({
      http: {
        routers: {
          A: {
            rule: 'Host(`a`)',
            entryPoints: ['web', 'websecure'],
            priority: 5,
            service: 's',
            middlewares: ['gz', 'x@file'],
            tls: { domains: [{ sans: ['*.a', 'b'] }] },
          },
        },
        middlewares: { gz: { compress: {} } },
        services: {
          s: {
            loadBalancer: {
              healthCheck: { port: 8080, interval: '10s' },
              servers: [{ url: 'https://10.0.0.1:8443' }],
            },
          },
        },
      },
    });
  });

  it('for TCP and UDP give it nothing for HTTP', async () => {
    const labels = {
      'traefik.tcp.routers.db.rule': 'HostSNI(`*`)',
      'traefik.udp.routers.dns.entrypoints': 'dns',
    };
    const service = (address: string) => ({ web: { loadBalancer: { servers: [{ address }] } } });
    expect((await fileFor([{ labels }])).document).toEqual({
      tcp: { routers: { db: { rule: 'HostSNI(`*`)', service: 'web' } }, services: service('10.0.0.1:8080') },
      udp: { routers: { dns: { entryPoints: ['dns'], service: 'web' } }, services: service('10.0.0.1:5353') },
    });
  });

  it.each<[string, MadeUp, object, string]>([
    ['a port of the host, with the option', { labels: port('8443') }, { hostPorts: true }, '10.0.0.1:8443'],
    [
      'a port of both',
      { labels: port('81'), ports: { '80/tcp': [':81'], '81/tcp': [':82'] } },
      {},
      '10.0.0.1:82',
    ],
    ['one address', { ports: { '80/tcp': ['127.0.0.1:1', '10.9.9.9:2'] } }, {}, '10.9.9.9:2'],
    ['IPv6', { ports: { '80/tcp': ['0.0.0.0:1', ':::2'] } }, { ip: 'fd00::1' }, '[fd00::1]:2'],
    ['the network of the host', { mode: 'host', ports: { '90/tcp': [] } }, {}, '10.0.0.1:90'],
    ['that of another container', { owner: {}, ports: {}, labels: port('443') }, {}, '10.0.0.1:8443'],
    ['a network for all hosts', { labels: port('92') }, { network: 'lan' }, '127.0.5.9:92'],
    ['traefik.docker.network', { labels: { 'traefik.docker.network': 'lan' } }, {}, '10.0.0.1:8080'],
  ])('find the server for %s', async (_what, container, config, server) => {
    expect(await serversOf([container], config)).toEqual({ 'Host(`web`)': [`http://${server}`] });
  });

  it.each<[MadeUp, RegExp]>([
    [{ labels: http('routers.a.rul=x') }, /"traefik.http.routers.a.rul".*did you mean rule/],
    [{ labels: http('routers.a.priority=') }, /"traefik.http.routers.a.priority".*whole number/],
    [{ labels: http('routers.a.tls.passthrough=true') }, /routers.a.tls.passthrough/],
    [{ labels: http('routers.a@b.rule=x') }, /"a@b"/],
    [{ labels: http('middlewares.m.ratelimit.redis.poolsize=-1') }, /poolsize/],
    [{ labels: { 'traefik.enable': 'yes' } }, /"traefik.enable".*true or false/],
    [{ labels: port('9000') }, /port 9000\/tcp is not published/],
    [{ labels: port('http') }, /"http" is no port/],
    [{ ports: { '80/tcp': ['127.0.0.1:80'] } }, /only at 127.0.0.1/],
    [{ ports: { '80/tcp': [] } }, /port 80\/tcp is not published/],
    [{ labels: http('routers.a.rule=' + 'x'.repeat(70_000)) }, /shorten/],
  ])('cost only this container if they are wrong, with a reason (%#)', async (container, reason) => {
    const { document, problems } = await fileFor([{ ...container, name: 'bad' }, {}]);
    expect(serversByRule(document)).toEqual({ 'Host(`web`)': ['http://10.0.0.1:8080'] });
    expect(problems).toEqual([expect.stringMatching(new RegExp(`^bad: .*${reason.source}`))]);
  });

  it('keep middlewares and routers for other services if their port is a dummy', async () => {
    const labels = {
      ...port('9999'),
      ...http('routers.api.rule=Host(`api`)', 'routers.api.service=api@internal', 'middlewares.gz.compress='),
    };
    const { document, problems } = await fileFor([{ labels }]);
    expect(document.http).toMatchObject({
      middlewares: { gz: {} },
      routers: { api: { service: 'api@internal' } },
    });
    expect(problems).toEqual([]);
  });

  it('give no middleware that asks for a password without users, which crashes Traefik', async () => {
    const { document, problems } = await fileFor([{ labels: http('middlewares.auth.basicauth.users=') }]);
    expect(document.http?.middlewares).toEqual({ auth: refusal });
    expect(problems).toEqual([expect.stringContaining('no users')]);
  });

  it('cannot set what only files may set', async () => {
    const labels = {
      ...http('services.s.weighted.services[0].name=x'),
      'traefik.tls.options.default.minversion': 'x',
    };
    const { text, problems } = await fileFor([{ labels }]);
    expect(text).not.toMatch(/weighted|options/);
    expect(problems).toEqual([expect.stringMatching(/ignores.*minversion.*weighted/)]);
  });

  it('are never run as a template', async () => {
    const rule = '{{{ env `SECRET` }}\u0085😀';
    const { text, document } = await fileFor([{ labels: http(`routers.a.rule=${rule}`) }]);
    expect(text.includes('{{')).toBe(false);
    expect(Object.keys(serversByRule(document))).toEqual([rule]);
  });

  it('count only if the container is chosen and serves', async () => {
    const count = async (container: MadeUp, config = {}) =>
      Object.values(await serversOf([container], config)).map((all) => all.length);
    for (const state of [
      { Running: false },
      { Paused: true },
      { Stopping: true },
      { Health: { Status: 'starting' } },
    ])
      expect(await count({ state })).toEqual([]);
    expect(await count({ state: { Paused: true } }, { allowEmptyServices: true })).toEqual([0]);
    expect(
      await count({ state: { Running: false }, labels: { 'traefik.docker.allownonrunning': 'true' } }),
    ).toEqual([0]);
    expect(await count({ labels: { 'com.docker.compose.oneoff': 'True' } })).toEqual([]);
    expect(await count({ labels: { 'traefik.enable': 'false' } }, { exposedByDefault: true })).toEqual([]);
    expect(await count({}, { labelPrefix: 'edge' })).toEqual([]);
    expect(await count({}, { labelPrefix: 'edge', exposedByDefault: true })).toEqual([1]);
    expect(await count({ labels: { 'edge.traefik.enable': '1' } }, { labelPrefix: 'edge' })).toEqual([1]);
    expect(await count({ labels: { zone: 'a,b' } }, { constraint: 'zone=b' })).toEqual([1]);
    expect(await count({ labels: { zone: 'bb' } }, { constraint: 'zone=b' })).toEqual([]);
    expect(
      await serversOf([{ labels: { d: 'org' } }], { defaultRule: 'Host(`{name}.{label:d}`)' }),
    ).toHaveProperty(['Host(`web.org`)']);
  });
});

describe('several containers', () => {
  const [one, two] = ['http://10.0.0.1:8080', 'http://10.0.0.2:8080'];
  const app = (host: number, ...lines: string[]): MadeUp => ({
    name: `c${String(host)}`,
    host,
    labels: { ...port('80'), ...http(...lines) },
  });
  const beside = (container: MadeUp): MadeUp => ({
    ...container,
    name: 'beside',
    host: 1,
    ports: { '80/tcp': [':8081'] },
  });
  const auth = (users: string) => [
    'routers.r.middlewares=safe',
    'middlewares.safe.chain.middlewares=auth',
    `middlewares.auth.basicauth.users=${users}`,
  ];

  it('with equal labels are one service, under the names of the labels', async () => {
    const { document, problems } = await fileFor([
      app(1, 'routers.r.rule=a', ...auth('x')),
      app(2, 'Routers.r.Rule=a', ...auth('x')),
    ]);
    expect(serversByRule(document)).toEqual({ a: [one, two] });
    expect(problems).toEqual([]);
    expect(
      Object.values(document.http ?? {})
        .flatMap((section) => Object.keys(section))
        .toSorted(),
    ).toEqual(['auth', 'r', 's', 'safe']);
  });

  it('with one name and different rules stay apart, on one host too', async () => {
    expect(
      await serversOf([app(1, 'routers.r.rule=a'), app(2, 'routers.r.rule=b'), app(3, 'routers.r.rule=b')]),
    ).toEqual({
      a: [one],
      b: [two, 'http://10.0.0.3:8080'],
    });
    expect(await serversOf([app(1, 'routers.blog.rule=a'), app(2, 'routers.shop.rule=b')])).toEqual({
      a: [one],
      b: [two],
    });
    expect(await serversOf([app(1, 'routers.r.rule=a'), beside(app(1, 'routers.r.rule=b'))])).toEqual({
      a: [one],
      b: ['http://10.0.0.1:8081'],
    });
  });

  it('share a service where the Docker provider shares it', async () => {
    const both = [one, 'http://10.0.0.1:8081'];
    expect(await serversOf([app(1, 'routers.x.rule=a'), beside(app(1, 'routers.y.rule=b'))])).toEqual({
      a: both,
      b: both,
    });
    expect((await serversOf([app(1, 'routers.r.rule=a'), app(2)]))['a']).toEqual([one, two]);
  });

  it('with one name stay apart if only one of them has a rule', async () => {
    expect(await serversOf([{ labels: http('routers.r.rule=a') }, { host: 2 }])).toEqual({
      a: [one],
      'Host(`web`)': [two],
    });
  });

  it('are balanced wherever the port for their health check is published', async () => {
    const balancerFor = async (checked: string, ...published: [number, number][]) => {
      const labels = { ...port('80'), ...http(`services.s.loadbalancer.healthcheck.port=${checked}`) };
      const replicas = published.map(([main, check], host) => ({
        host,
        labels,
        ports: { '80/tcp': [`:${String(main)}`], '81/tcp': [`:${String(check)}`] },
      }));
      const { document, problems } = await fileFor(replicas);
      const { healthCheck, servers } = document.http?.services?.['s']?.['loadBalancer'] as {
        healthCheck: unknown;
        servers: unknown[];
      };
      return [healthCheck, servers.length, problems.length];
    };
    expect(await balancerFor('81', [1, 9], [2, 9])).toEqual([{ port: 9 }, 2, 0]);
    expect(await balancerFor('80', [1, 8], [2, 9])).toEqual([{ port: 0 }, 2, 0]);
    expect(await balancerFor('81', [1, 8], [2, 9])).toEqual([undefined, 2, 1]);
  });

  it('never get the middleware of another one because their own is wrong', async () => {
    const wrong = app(
      1,
      'routers.r.middlewares=m',
      'middlewares.m.basicauth.users=x',
      'middlewares.m.compress=true',
    );
    const { routers, middlewares } =
      (await fileFor([wrong, app(2, 'middlewares.m.compress=true')])).document.http ?? {};
    expect(middlewares?.[String(routers?.['r']?.['middlewares'])]).toEqual(refusal);
  });

  it('keep their own passwords, also behind equal chains', async () => {
    const { document, problems } = await fileFor([
      app(1, 'routers.r.rule=a', ...auth('x')),
      app(2, 'routers.r.rule=a', ...auth('y')),
    ]);
    const { routers = {}, middlewares = {}, services = {} } = document.http ?? {};
    const ways = Object.values(routers).map(({ middlewares: used, service }) => {
      const chain = middlewares[String(used)]?.['chain'] as { middlewares: string[] };
      return [middlewares[String(chain.middlewares)], services[String(service)]];
    });
    expect(ways).toEqual([
      [{ basicAuth: { users: ['x'] } }, { loadBalancer: { servers: [{ url: one }] } }],
      [{ basicAuth: { users: ['y'] } }, { loadBalancer: { servers: [{ url: two }] } }],
    ]);
    expect(problems).toEqual([
      expect.stringMatching(/^c1: .*c2, but has the same rule/),
      expect.stringMatching(/^c2: /),
    ]);
  });

  it('use the middleware of their own host, and none if the name is unclear', async () => {
    const giving = (host: number): MadeUp => ({
      name: `auth${String(host)}`,
      host,
      ports: {},
      labels: http(`middlewares.auth.basicauth.users=u${String(host)}`),
    });
    const using = (host: number) =>
      app(
        host,
        `routers.r${String(host)}.rule=${String(host)}`,
        `routers.r${String(host)}.middlewares=auth@docker`,
      );
    const usersOf = async (containers: MadeUp[]) => {
      const {
        document: { http: found },
        problems,
      } = await fileFor(containers);
      const users = Object.values(found?.routers ?? {}).map(({ middlewares }) =>
        JSON.stringify(found?.middlewares?.[String(middlewares)] ?? null),
      );
      return [users.map((text) => /u\d/.exec(text)?.[0]), problems.filter((text) => text.startsWith('c'))];
    };
    expect(await usersOf([giving(1), using(3)])).toEqual([['u1'], []]);
    expect(await usersOf([giving(1), giving(2), using(2), using(3)])).toEqual([
      ['u2', undefined],
      [expect.stringMatching(/^c3: .*differs between auth1, auth2/)],
    ]);
    expect(await usersOf([using(3)])).toEqual([
      [undefined],
      [expect.stringMatching(/^c3: .*no running container defines it/)],
    ]);
  });

  it('cannot replace a middleware that another one takes from a file', async () => {
    const { document } = await fileFor([
      app(1, 'routers.r.middlewares=auth@file'),
      app(2, 'middlewares.auth.compress=true'),
    ]);
    expect(Object.keys(document.http?.middlewares ?? {})).toEqual([expect.stringMatching(/^auth\.\w{8}$/)]);
  });

  it('cannot keep Traefik busy with chains of chains', async () => {
    const chains = Array.from(
      { length: 30 },
      (_, n) => `middlewares.m${String(n)}.chain.middlewares=m${String(n + 1)},m${String(n + 1)}`,
    );
    const { document } = await fileFor([
      app(1, ...chains, 'middlewares.m30.compress=true', 'middlewares.loop.chain.middlewares=loop'),
    ]);
    const built = Object.values(document.http?.middlewares ?? {}).filter((one) => !('ipAllowList' in one));
    expect(built).toHaveLength(7);
  });
});

describe('a check that was written apart from the policy', () => {
  it('accepts each label that Traefik documents, from its version on', async () => {
    for (const [label, value, since] of everyLabel()) {
      const container = { labels: { [label]: value } };
      const { text, problems } = await fileFor([container]);
      expect(label).toEqual(label);
      expect(refusalsOf(text)).toEqual([]);
      expect(problems.filter((problem) => /has no routes|ignores/.test(problem))).toEqual([]);
      // The policy writes a URL in any case.
      if (since !== '3.0' && !label.endsWith('server.url'))
        expect((await fileFor([container], { version: '3.0' })).problems, label).toEqual([
          expect.stringContaining('needs Traefik 3.'),
        ]);
    }
  });

  it('accepts the file for many containers with random labels', async () => {
    const seed = Number(process.env['LABEL_SEED'] ?? Date.now() % 1e9);
    const random = createRandom(seed);
    let routers = 0;
    for (let round = 0; round < runsOf(500); round += 1) {
      const containers = Array.from({ length: 6 }, (_, n) => ({
        name: `c${String(n)}`,
        host: 1 + random.below(3),
        labels: randomLabels(random),
      }));
      const { text, document } = await fileFor([...containers, { name: 'good', host: 9 }]);
      expect(refusalsOf(text), `LABEL_SEED=${String(seed)} ${text}`).toEqual([]);
      expect(serversByRule(document)['Host(`good`)']).toEqual(['http://10.0.0.9:8080']);
      routers += Object.keys(document.http?.routers ?? {}).length - 1;
    }
    expect(routers).toBeGreaterThan(runsOf(500));
  });
});
