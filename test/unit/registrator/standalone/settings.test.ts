import { describe, expect, it } from 'vitest';
import { AppError } from '../../../../src/errors.js';
import { AddressWatch, hostAddress } from '../../../../src/registrator/host-address.js';
import { settings } from '../../../../src/registrator/standalone/setting-table.js';
import { otherFlags, readCommandLine, usage } from '../../../../src/registrator/standalone/settings.js';

const of = (args: string[], env: Record<string, string> = {}) => readCommandLine(args, env).settings;

function problemOf(args: string[], env: Record<string, string> = {}): string {
  try {
    readCommandLine(args, env);
  } catch (reason) {
    expect(reason).toBeInstanceOf(AppError);
    expect((reason as AppError).code).toBe('invalid_argument');
    return (reason as AppError).message;
  }
  throw new Error('it was accepted');
}

describe('settings of the stand-alone registrator', () => {
  it('have valid defaults', () => {
    expect(of([])).toMatchObject({
      ETCD_ENDPOINTS: ['http://127.0.0.1:2379'],
      POLICIES: ['objects', 'services'],
      AT_STOP: 'hand-over',
      LEASE: 30_000,
      RESYNC: 300_000,
      LISTEN: { host: '127.0.0.1', port: 9464 },
    });
  });

  it('come from flags, then from variables, and are the default if they are empty', () => {
    const env = { LEASE: '10s', AT_STOP: 'withdraw', POLICIES: '' };
    expect(of(['--lease', '20s', '--policies=vsm'], env)).toMatchObject({
      LEASE: 20_000,
      AT_STOP: 'withdraw',
      POLICIES: ['vsm'],
    });
    expect(of(['--policies', ''], env).POLICIES).toEqual(['objects', 'services']);
  });

  it('are separated from commands and other flags', () => {
    const line = readCommandLine(['policy', 'test', 'x.js', '--input', 'i.json', '--format=json'], {});
    expect(line.words).toEqual(['policy', 'test', 'x.js']);
    expect(line.flags).toEqual({ input: 'i.json', format: 'json' });
    expect(readCommandLine(['--dry-run'], {}).flags).toEqual({ 'dry-run': true });
  });

  it('do not need etcd if there is a Consul agent', () => {
    expect(of(['--etcd-endpoints', 'none', '--consul-address', 'unix:///run/consul.sock'])).toMatchObject({
      ETCD_ENDPOINTS: [],
      CONSUL_ADDRESS: 'unix:///run/consul.sock',
    });
    expect(problemOf(['--etcd-endpoints', 'none'])).toContain('CONSUL_ADDRESS');
    expect(of(['--consul-address', 'http://127.0.0.1:8500'])).toMatchObject({
      ETCD_ENDPOINTS: [],
      POLICIES: ['services'],
    });
  });

  it.each([
    ['--nonsense', 'x'],
    ['--lease', '30'],
    ['--lease', '1s'],
    ['--resync', '1s'],
    ['--listen', '9464'],
    ['--listen', 'localhost:9464'],
    ['--listen', '127.0.0.1:0'],
    ['--address', '0.0.0.0'],
    ['--node-id', 'a/b'],
    ['--instance', 'a b'],
    ['--at-stop', 'stay'],
    ['--policies', 'nothing'],
    ['--etcd-endpoints', '127.0.0.1:2379'],
    ['--consul-address', 'consul://127.0.0.1'],
    ['--etcd-cert-file', '/x'],
    ['--consul-key-file', '/x'],
    ['--etcd-user', 'x'],
  ])('reject %s %s with the name of the setting', (flag, value) => {
    const name = flag.slice(2).toUpperCase().replaceAll('-', '_').replace('CONSUL_KEY', 'CONSUL_CERT');
    expect(problemOf([flag, value]).toUpperCase().replaceAll('-', '_')).toContain(name);
  });

  it.each([
    [['-cleanup'], 'there is no flag "-cleanup": see --help. The page "Migrate"'],
    [['-ip', '10.0.0.7'], 'there is no flag "-ip"'],
    [['--services', '{"tag":"prod"}'], 'Unrecognized key: "tag"'],
    [['--tags=prod'], 'there is no flag "--tags=prod"'],
    [['--consul-address', 'localhost:8500'], 'http://HOST:8500, https://HOST:8501 or unix:///PATH'],
  ])('explain the mistake in %j', (args, message) => {
    expect(problemOf(args)).toContain(message);
  });

  it('accept IPv6 addresses to listen on', () => {
    expect(of(['--listen', '[::1]:80']).LISTEN).toEqual({ host: '::1', port: 80 });
    expect(of(['--listen', 'none']).LISTEN).toBeNull();
  });

  it('are all in the help', () => {
    for (const flag of Object.keys(otherFlags)) expect(usage()).toContain(`--${flag}`);
    for (const name of Object.keys(settings)) expect(usage()).toContain(`, ${name}\n`);
  });
});

describe("the host's address", () => {
  const address = (text: string, internal = false) => ({
    address: text,
    internal,
    mac: '',
    netmask: '',
    cidr: null,
    family: text.includes(':') ? ('IPv6' as const) : ('IPv4' as const),
    ...(text.includes(':') ? { scopeid: 0 } : {}),
  });
  type Interfaces = NonNullable<Parameters<typeof hostAddress>[0]>;

  it.each([
    [{ lo: [address('127.0.0.1', true)], eth0: [address('192.0.2.5')] }, '192.0.2.5'],
    [
      {
        docker0: [address('172.17.0.1')],
        'br-0123456789ab': [address('172.18.0.1')],
        eth0: [address('192.0.2.5')],
      },
      '192.0.2.5',
    ],
    [{ eth0: [address('fe80::1'), address('2001:db8::1'), address('192.0.2.5')] }, '192.0.2.5'],
    [{ eth0: [address('fe80::1'), address('2001:db8::1')] }, '2001:db8::1'],
    [{ lo: [address('127.0.0.1', true)] }, ''],
  ])('is the first one that other hosts can reach: %j', (interfaces, expected) => {
    expect(hostAddress(interfaces as Interfaces)).toBe(expected);
  });

  it('changes if the host has another one, but not if the network is down for a moment', () => {
    const lan = { eth0: [address('192.0.2.5')] };
    const vpn = { tun0: [address('10.8.0.1')] };
    const watch = new AddressWatch('');
    const look = (interfaces: object, seconds: number) =>
      watch.update(interfaces as Interfaces, seconds * 1000);
    expect(look({}, 0)).toBeNull();
    expect(look({ eth0: [address('2001:db8::1')] }, 5)).toBe('2001:db8::1');
    expect(look({ eth0: [address('2001:db8::1'), address('192.0.2.5')] }, 10)).toBe('192.0.2.5');
    expect(look(vpn, 15)).toBeNull();
    expect(look({}, 20)).toBeNull();
    expect(look({ ...lan, ...vpn }, 60)).toBeNull();
    expect(look(vpn, 65)).toBeNull();
    expect(look(vpn, 125)).toBe('10.8.0.1');
    expect(look({ ...lan, ...vpn }, 130)).toBe('192.0.2.5');
    // An additional address, which may move between hosts, changes nothing.
    expect(look({ eth0: [address('192.0.2.99'), address('192.0.2.5')] }, 135)).toBeNull();
  });
});
