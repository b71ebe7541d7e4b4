/** Addresses and names that mean something else on another host. */
import { describe, expect, it } from 'vitest';
import { fileFor, http, type MadeUp, refusal, serversByRule } from '../../../support/routes.js';

const networks = {
  Proxy: {
    IPAddress: '10.5.0.5',
    IPPrefixLen: 16,
    Gateway: '10.5.0.1',
    GlobalIPv6Address: 'fd05::5',
    GlobalIPv6PrefixLen: 64,
    IPv6Gateway: 'fd05::1',
    Aliases: ['sso'],
  },
  macvlan: { IPAddress: '10.0.0.99', IPPrefixLen: 24, Gateway: '10.0.0.254' },
};
const matching = (pattern: RegExp) => [expect.stringMatching(pattern) as unknown];

describe('the address of a login', () => {
  async function loginFor(address: string, config = {}) {
    const labels = http(`middlewares.m.forwardauth.address=${address}`);
    const { document, problems } = await fileFor([{ name: 'gate', networks, labels }], config);
    return [document.http?.middlewares?.['m'], problems];
  }

  it.each(['10.5.0.5', '[fd05::5]', 'gate.proxy', 'sso.proxy', 'gate.', 'gate.proxy.:80'])(
    'works on all hosts if it names its container as %s',
    async (host) => {
      const address = 'http://10.0.0.1:8080/auth';
      expect(await loginFor(`http://${host}/auth`)).toEqual([{ forwardAuth: { address } }, []]);
    },
  );

  it.each(['10.5.0.7:9091', '10.5.3.7', '10.5.0.1:9091', '[fd05::7]:9091'])(
    'lets nobody in if it is %s on the network of its container',
    async (host) => {
      expect(await loginFor(`http://${host}`)).toEqual([
        refusal,
        matching(/serve nothing.*write "10.0.0.1:/),
      ]);
    },
  );

  it.each(['other', 'other.proxy', 'other.auth_default', '172.19.0.7'])(
    'gets a problem that says what to write for %s',
    async (host) => {
      const address = `http://${host}:9091/auth`;
      expect(await loginFor(address)).toEqual([
        { forwardAuth: { address } },
        matching(new RegExp(`ports: \\["9091:9091"\\].*write "10.0.0.1:9091" in place of "${host}:9091"`)),
      ]);
    },
  );

  it.each([
    ['http://10.0.0.7:9091', {}],
    ['http://10.5.0.7:9091', { network: 'Proxy' }],
    ['http://172.31.0.7:9091', { ip: '172.31.8.1' }],
    ['http://gate.example.com', {}],
  ])('stays if all hosts reach %s (%j)', async (address, config) => {
    expect(await loginFor(address, config)).toEqual([{ forwardAuth: { address } }, []]);
  });
});

it('the URL of a server gets a problem if it is on the network of its container', async () => {
  const labels = http('services.s.loadbalancer.server.url=http://10.5.0.7');
  expect((await fileFor([{ networks, labels }])).problems).toEqual(
    matching(/"10.5.0.7" is on a Docker network/),
  );
});

describe('a published port', () => {
  async function routesFor(...bindings: string[]) {
    const { document, problems } = await fileFor([{ networks, ports: { '80/tcp': bindings } }]);
    return [Object.values(serversByRule(document)).flat(), problems];
  }

  it.each(['172.17.0.1', '172.19.0.1', '10.5.0.1', 'fd05::1'])(
    'does not count at the gateway %s',
    async (ip) => {
      expect(await routesFor(`${ip}:8080`)).toEqual([[], matching(new RegExp(`not only at ${ip}`))]);
    },
  );

  it.each([
    ['172.17.0.1:1', '172.20.0.9:2', '172.20.0.9:2'],
    ['10.9.9.9:1', '10.0.0.1:2', '10.0.0.1:2'],
    ['10.9.9.9:1', '0.0.0.0:2', '10.0.0.1:2'],
  ])('at %s and %s gives the server %s', async (first, second, server) => {
    expect(await routesFor(first, second)).toEqual([[`http://${server}`], []]);
  });
});

describe('a middleware with the name of another one', () => {
  const login = 'forwardauth.address=https://login.test';
  const giving = (host: number, ...lines: string[]): MadeUp => ({
    name: `giving${String(host)}`,
    host,
    ports: {},
    labels: http(...lines.map((line) => `middlewares.${line}`)),
  });
  const app: MadeUp = { name: 'app', host: 2, labels: http('routers.r.middlewares=sso') };
  async function outcomeOf(...containers: MadeUp[]) {
    const { document, problems } = await fileFor(containers);
    const { routers, middlewares } = document.http ?? {};
    const name = String(routers?.['r']?.['middlewares']);
    return { name, used: middlewares?.[name], problems };
  }

  it.each<[string, string[], string[]]>([
    ['another type', [`sso.${login}`], ['sso.compress=true']],
    ['another type than a broken one', ['sso.basicauth.users='], ['sso.compress=true']],
    ['another plugin', ['sso.plugin.oidc.a=b'], ['sso.plugin.cache.a=b']],
    [
      'a chain without the login',
      ['sso.chain.middlewares=a', `a.${login}`],
      ['sso.chain.middlewares=b', 'b.compress=true'],
    ],
  ])('opens no router of other containers if it is %s', async (_what, first, second) => {
    const { used, problems } = await outcomeOf(giving(1, ...first), giving(2, ...second), app);
    expect(used).toEqual(refusal);
    expect(problems).toEqual(expect.arrayContaining(matching(/^app: .*differs between giving1, giving2/)));
    expect(problems).toEqual(expect.arrayContaining(matching(/^giving2: .*another type/)));
  });

  it('serves the routers of its own container', async () => {
    const own = { ...app, labels: { ...app.labels, ...http('middlewares.sso.compress=true') } };
    expect(await outcomeOf(giving(1, `sso.${login}`), own)).toMatchObject({
      used: { compress: {} },
      problems: [],
    });
  });

  it('cannot take the name that the other one gets', async () => {
    const victim = { ...app, labels: { ...app.labels, ...http(`middlewares.sso.${login}`) } };
    const { name, used } = await outcomeOf(victim, giving(1, 'sso.compress=true'));
    const attack = giving(1, 'sso.compress=true', `${name}.compress=true`);
    expect((await outcomeOf(victim, attack)).used).toEqual(used);
  });

  it('cannot take that name by a hash with the same start', async () => {
    // The hashes of these two middlewares share their first 8 digits.
    const [mine, theirs] = ['u39125', 'u65640'];
    const victim = { ...app, labels: { ...app.labels, ...http(`middlewares.sso.basicauth.users=${mine}`) } };
    const { used } = await outcomeOf(victim, giving(1, `sso.basicauth.users=${theirs}`));
    expect(used).toEqual({ basicAuth: { users: [mine] } });
  });
});
