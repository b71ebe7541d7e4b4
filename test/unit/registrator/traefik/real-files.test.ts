/** Labels in the forms that people's Compose files have them. */
import { describe, expect, it } from 'vitest';
import { traefik } from '../../../../src/registrator/policies/built-in/traefik.js';
import { createInstance, policySubjectOf } from '../../../../src/registrator/policies/policy.js';
import { fileFor, http, type MadeUp, refusal, serversByRule } from '../../../support/routes.js';

const SERVICE = 'services.s.loadbalancer';
const site = (port: string, ...lines: string[]) =>
  http('routers.r.rule=site', ...(port === '' ? [] : [`${SERVICE}.server.port=${port}`]), ...lines);
const matching = (...patterns: RegExp[]) =>
  patterns.map((pattern) => expect.stringMatching(pattern) as unknown);

async function routesFor(containers: MadeUp[], config = {}) {
  const { document, problems } = await fileFor(containers, config);
  return { servers: serversByRule(document), problems };
}

describe('a port that other hosts do not reach', () => {
  const vpn: MadeUp = { name: 'vpn', ports: { '8085/tcp': [':8080'] } };

  it.each<[string, MadeUp, RegExp]>([
    [
      'is a port of the host',
      { labels: site('3000'), ports: { '22/tcp': [':3000'] } },
      /3000\/tcp is not published.*not of the host/,
    ],
    [
      'is one in a shared network',
      { labels: site('8080'), ports: {}, owner: vpn },
      /8080\/tcp is not published.*whose network/,
    ],
    [
      'is in the network of an unknown container',
      { labels: site('80'), mode: 'container:x' },
      /80\/tcp is not published/,
    ],
    [
      'is the lowest exposed one',
      { labels: site(''), ports: { '8080/tcp': [], '50000/tcp': [':50000'] } },
      /8080\/tcp is not published.*lowest exposed/,
    ],
    [
      'has no label in a shared network',
      { labels: site(''), ports: { '8085/tcp': [] }, owner: vpn },
      /its port is unknown/,
    ],
    [
      'is published only for IPv6',
      { labels: site('80'), ports: { '80/tcp': [':::8080'] } },
      /not only at ::/,
    ],
    [
      'is on an internal network',
      { labels: site('80'), ports: { '80/tcp': [] }, requested: ['80/tcp'] },
      /no ports on an internal/,
    ],
    [
      'is of a task of Swarm',
      { labels: { ...site('81'), 'com.docker.swarm.service.id': 'x' } },
      /mode: host/,
    ],
  ])('gives no route if it %s', async (_what, container, problem) => {
    expect(await routesFor([container])).toEqual({ servers: {}, problems: matching(problem) });
  });

  it.each(['tcp', 'udp'] as const)('gives no route for %s', async (protocol) => {
    const labels = {
      [`traefik.${protocol}.routers.r.${protocol === 'tcp' ? 'rule' : 'entrypoints'}`]: 'x',
      [`traefik.${protocol}.${SERVICE}.server.port`]: '3000',
    };
    const { document, problems } = await fileFor([{ labels, ports: { [`22/${protocol}`]: [':3000'] } }]);
    expect(document).toEqual({ [protocol]: { services: { s: { loadBalancer: { servers: [] } } } } });
    expect(problems).toEqual(matching(new RegExp(`3000/${protocol} is not published`)));
  });

  it('is never a port of the container with the option hostPorts', async () => {
    const ports = { '80/tcp': [':81'], '81/tcp': [':82'] };
    const serversFor = async (port: string) =>
      (await routesFor([{ labels: site(port), ports }], { hostPorts: true })).servers;
    expect(await serversFor('81')).toEqual({ site: ['http://10.0.0.1:81'] });
    expect(await serversFor('80')).toEqual({});
  });

  it.each<[string, MadeUp['ports'][]]>([
    ['is not published', [{}]],
    ['is a port of the host', [{ '22/tcp': [':9300'] }]],
    ['is published at another address', [{ '9300/tcp': ['10.9.9.9:9300'] }]],
    ['is published by only one replica', [{ '9300/tcp': [':9300'] }, {}]],
  ])('costs only the health check if it is for that and %s', async (_what, more) => {
    const labels = site('9000', `${SERVICE}.healthcheck.port=9300`, `${SERVICE}.healthcheck.path=/ping`);
    const replicas = more.map((ports, host) => ({ host, labels, ports: { '9000/tcp': [':1'], ...ports } }));
    const { document, problems } = await fileFor(replicas);
    const servers = more.map((_ports, host) => ({ url: `http://10.0.0.${String(host)}:1` }));
    expect(document.http?.services).toEqual({ s: { loadBalancer: { servers } } });
    expect(problems).toEqual(matching(/has no health check/));
  });

  const redirects = http('middlewares.m.redirectscheme.scheme=https');
  const using = site('9999', 'routers.r.middlewares=m');

  it.each<[string, MadeUp[]]>([
    ['of its own', [{ labels: { ...using, ...redirects } }]],
    ['by a pattern', [{ labels: { ...using, ...http('middlewares.m.redirectregex.regex=.*') } }]],
    [
      'in a chain',
      [
        {
          labels: {
            ...using,
            ...http('middlewares.m.chain.middlewares=n', 'middlewares.n.redirectregex.regex=.*'),
          },
        },
      ],
    ],
    [
      'of a container without ports',
      [{ labels: using }, { name: 'other', host: 2, ports: {}, labels: redirects }],
    ],
  ])('is no problem if it is a dummy, and the router has a redirect %s', async (_what, containers) => {
    expect(await routesFor(containers)).toEqual({ servers: { site: [] }, problems: [] });
  });

  it.each<[string, MadeUp]>([
    ['a plugin', { labels: { ...using, ...http('middlewares.m.plugin.answer.text=x') } }],
    ['a middleware of a file', { labels: site('9999', 'routers.r.middlewares=m@file') }],
    ['a certificate', { labels: site('9999', 'routers.r.tls.certresolver=le') }],
    ['a redirect, if the port is exposed', { labels: { ...using, ...redirects }, ports: { '9999/tcp': [] } }],
  ])('is a problem, but keeps a router with %s', async (_what, container) => {
    expect(await routesFor([container])).toEqual({
      servers: { site: [] },
      problems: matching(/9999\/tcp is not published/),
    });
  });

  it('leaves no protected path to a wider router', async () => {
    const labels = site(
      '80',
      ...['routers.r.service=s', 'routers.admin.rule=site/admin', 'routers.admin.service=admin'],
      ...[
        'routers.admin.middlewares=m',
        'middlewares.m.basicauth.users=x',
        'services.admin.loadbalancer.server.port=81',
      ],
    );
    expect((await routesFor([{ labels }])).servers).toEqual({
      site: ['http://10.0.0.1:8080'],
      'site/admin': [],
    });
  });

  it('is a problem if only the router of another container needs it', async () => {
    const giving = { name: 'giving', labels: site('9999', 'routers.r.service=api@internal') };
    const { problems } = await routesFor([
      giving,
      { labels: http('routers.x.rule=x', 'routers.x.service=s') },
    ]);
    expect(problems).toEqual(matching(/^giving: the service s has no server/));
  });
});

describe('a router whose protection does not work', () => {
  it.each<[string, string[]]>([
    ['is missing', []],
    ['has no users', ['middlewares.m.basicauth.users=']],
    ['names a port that is not published', ['middlewares.m.forwardauth.address=http://web:9091']],
    ['is a chain that contains itself', ['middlewares.m.chain.middlewares=m']],
  ])('refuses requests, so that no wider router gets them, if the middleware %s', async (_what, lines) => {
    const labels = site('80', 'routers.r.middlewares=m', ...lines);
    const { document, problems } = await fileFor([{ labels }]);
    const { routers, middlewares } = document.http ?? {};
    expect(middlewares?.[String(routers?.['r']?.['middlewares'])]).toEqual(refusal);
    expect(problems.length).toBe(1);
  });

  it('stays if its service is missing', async () => {
    const labels = site('80', 'routers.r.middlewares=m@file', 'routers.r.service=gone');
    const { routers, services } = (await fileFor([{ labels }])).document.http ?? {};
    expect(services?.[String(routers?.['r']?.['service'])]).toEqual({ loadBalancer: { servers: [] } });
  });
});

describe('an address in a label', () => {
  const compose = { 'com.docker.compose.project': 'shop', 'com.docker.compose.service': 'login' };
  const gate = (lines: string[], more: MadeUp = {}): MadeUp => ({
    name: 'gate',
    aliases: ['sso', 'auth.example.com'],
    ports: { '80/tcp': [':8080'], '9091/tcp': [':32000'] },
    ...more,
    labels: { ...compose, ...http(...lines), ...more.labels },
  });
  const asking = (address: string) => [`middlewares.m.forwardauth.address=${address}`];
  async function middlewareFor(container: MadeUp, config = {}) {
    const { document, problems } = await fileFor([container], config);
    return [document.http?.middlewares?.['m'], problems];
  }

  it.each([
    ['http://gate:9091/auth?rd=http://gate:9091', 'http://10.0.0.1:32000/auth?rd=http://gate:9091'],
    ['http://user:secret@LOGIN:9091', 'http://user:secret@10.0.0.1:32000'],
    ['http://sso/auth', 'http://10.0.0.1:8080/auth'],
    ['http://gate.lan:9091', 'http://10.0.0.1:32000'],
    ['http://127.0.5.9:9091', 'http://10.0.0.1:32000'],
    ['http://auth.example.com:9091', 'http://10.0.0.1:32000'],
    ['https://auth.example.com/verify', 'https://auth.example.com/verify'],
    ['http://10.0.0.7:9091', 'http://10.0.0.7:9091'],
  ])('such as %s works on all hosts', async (given, address) => {
    expect(await middlewareFor(gate(asking(given)))).toEqual([{ forwardAuth: { address } }, []]);
  });

  it('may name the container whose network its container uses', async () => {
    const inner = gate(asking('http://vpn:443'), { labels: site('80'), owner: { name: 'vpn' } });
    expect(await middlewareFor(inner)).toEqual([{ forwardAuth: { address: 'http://10.0.0.1:8443' } }, []]);
  });

  it.each([
    ['http://user:secret@other:9091', /"other" finds that name/],
    ['http://localhost:9091', /another machine/],
    ['http://host.docker.internal:9091', /another machine/],
    ['https://gate:9091', /certificate/],
  ])('such as %s is a problem', async (address, problem) => {
    const found = await middlewareFor(gate(asking(address)));
    expect(found).toEqual([{ forwardAuth: { address } }, matching(problem)]);
    expect(JSON.stringify(found[1])).not.toContain('secret');
  });

  it.each([{}, { hostPorts: true }])(
    'leads nowhere if it names a port that is not published (%j)',
    async (config) => {
      expect(await middlewareFor(gate(asking('http://gate:32000')), config)).toEqual([
        refusal,
        matching(/32000\/tcp is not published/),
      ]);
    },
  );

  it('works for Redis and for plugins, whose other options stay', async () => {
    expect(
      await middlewareFor(gate(['middlewares.m.ratelimit.redis.endpoints=gate:9091, redis:6379'])),
    ).toEqual([
      { rateLimit: { redis: { endpoints: ['10.0.0.1:32000', 'redis:6379'] } } },
      matching(/"redis" finds/),
    ]);
    const options = [
      'lapiHost=gate:9091',
      'deep.urls[0]=http://gate/a, http://sso:9091',
      'names=gate',
      'key=gate:9091',
    ];
    const p = {
      lapiHost: '10.0.0.1:32000',
      deep: { urls: ['http://10.0.0.1:8080/a, http://10.0.0.1:32000'] },
      names: 'gate',
      key: 'gate:9091',
    };
    expect(await middlewareFor(gate(options.map((line) => `middlewares.m.plugin.p.${line}`)))).toEqual([
      { plugin: { p } },
      [],
    ]);
  });

  it('works for a server and its health check', async () => {
    const withUrl = (url: string) =>
      gate(['routers.r.rule=site', `${SERVICE}.server.url=${url}`, `${SERVICE}.healthcheck.port=80`]);
    expect((await fileFor([withUrl('http://gate:9091/a')])).document.http?.services).toEqual({
      s: { loadBalancer: { healthCheck: { port: 8080 }, servers: [{ url: 'http://10.0.0.1:32000/a' }] } },
    });
    expect(await routesFor([withUrl('http://gate:1')])).toEqual({
      servers: {},
      problems: matching(/1\/tcp is not published/),
    });
    expect((await routesFor([withUrl('http://other')])).problems).toEqual(matching(/"other" finds/));
  });

  it('of a login leads to a replica that serves, and never to the login of another host or project', async () => {
    const replica = (host: number, port: number, more: MadeUp = {}) =>
      gate(asking('http://login:9091'), {
        name: `gate${String(port)}`,
        host,
        ports: { '9091/tcp': [`:${String(port)}`] },
        ...more,
      });
    async function loginOf(host: number, ...gates: MadeUp[]) {
      const app = { host, labels: site('80', 'routers.r.middlewares=m') };
      const { routers, middlewares } =
        (await fileFor([...gates, app], { allowEmptyServices: true })).document.http ?? {};
      return middlewares?.[String(routers?.['r']?.['middlewares'])]?.['forwardAuth'];
    }
    const second = { address: 'http://10.0.0.1:2' };
    expect(await loginOf(3, replica(1, 1, { state: { Paused: true } }), replica(1, 2))).toEqual(second);
    expect(await loginOf(1, replica(2, 1), replica(1, 2))).toEqual(second);
    expect(await loginOf(3, replica(2, 1), replica(1, 2))).toBeUndefined();
    expect(
      await loginOf(1, replica(1, 1, { labels: { 'com.docker.compose.project': 'blog' } }), replica(1, 2)),
    ).toBeUndefined();
  });
});

describe('an option of a patch release', () => {
  async function outcomeOf(label: string, version: string) {
    const labels = http(
      `middlewares.m.${label}=1`,
      ...(label.startsWith('forward') ? ['middlewares.m.forwardauth.address=http://a.test'] : []),
    );
    const { text, document, problems } = await fileFor([{ labels }], { version });
    if (text.includes(label.replace(/.*\./, ''))) return problems.length === 0 ? 'written' : problems;
    expect(problems).toEqual(matching(/needs Traefik \d+\.\d+\.\d+,/));
    return document.http?.middlewares ? 'left out' : 'no routes';
  }

  it.each([
    ['forwardauth.maxResponseBodySize', 'written', '2.11.38 3.6.9 v3.6.12 3.7 3.7.0 3.10.1'],
    ['forwardauth.maxResponseBodySize', 'left out', '2.11 3.6'],
    ['forwardauth.maxResponseBodySize', 'no routes', '2.11.37 3.0 3.5.40 3.6.8'],
    ['compress.defaultEncoding', 'written', '3.0.2 3.1'],
    ['compress.defaultEncoding', 'left out', '3.0'],
    ['compress.defaultEncoding', 'no routes', '2.11.50 3.0.1'],
    ['errors.errorRequestHeaders', 'written', '2.11.44 3.6.15 3.7'],
    ['errors.errorRequestHeaders', 'no routes', '2.11 2.11.43 3.6 3.6.14'],
  ])('%s: %s with %s', async (label, outcome, versions) => {
    for (const version of versions.split(' ')) expect(await outcomeOf(label, version), version).toBe(outcome);
  });

  it.each(['2.10.7', '3', 'latest', '3.6.x'])('cannot be judged for the version %s', (version) => {
    expect(() => createInstance(traefik, 'traefik', { version })).toThrow(/such as "3.6.12"/);
  });
});

describe('a label that Traefik ignores', () => {
  const labels = { 'traefik.constraint-label': 'public' };

  it.each([
    { constraint: 'traefik.constraint-label=public' },
    { defaultRule: 'Host(`{label:traefik.constraint-label}`)' },
  ])('gets no remark if an option names it: %j', async (config) => {
    const { document, problems, remarks } = await fileFor([{ labels }], config);
    expect(Object.keys(serversByRule(document)).length).toBe(1);
    expect(problems).toEqual([]);
    expect(remarks).toEqual([]);
  });

  it('is no problem if the user has invented it', async () => {
    expect(await fileFor([{ labels }])).toMatchObject({
      problems: [],
      remarks: matching(/ignores.*constraint-label/),
    });
  });

  it.each(['htp.routers.r.middlewares', 'routers.r.rule', 'frontend.auth.basic', 'port'])(
    'is a problem if it is meant for Traefik: %s',
    async (name) => {
      expect((await fileFor([{ labels: { [`traefik.${name}`]: 'x' } }])).problems).toEqual(
        matching(/correct or remove/),
      );
    },
  );

  it('is a problem on a service of Swarm', async () => {
    async function problemsOf(Labels: Record<string, string>) {
      const problems: string[] = [];
      const subject = policySubjectOf(
        'service',
        's',
        { Spec: { Labels } },
        { id: 'n', hostname: 'h', address: '' },
      );
      const remarks = { problem: (text: string) => problems.push(text), expected: () => 0, ifTaken: () => 0 };
      await createInstance(traefik, 'traefik', {}).run(subject, remarks);
      return problems;
    }
    expect(await problemsOf({ 'traefik.enable': 'true' })).toEqual(matching(/deploy\.labels/));
    expect(await problemsOf({ 'traefik.enable': 'false' })).toEqual([]);
    expect(await problemsOf({})).toEqual([]);
  });
});
