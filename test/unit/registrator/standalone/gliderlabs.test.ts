/** Tests command lines from the documentation and from users of gliderlabs/registrator. */
import { describe, expect, it } from 'vitest';
import { readCommandLine } from '../../../../src/registrator/standalone/settings.js';

const read = (line: string, env: Record<string, string> = {}) => readCommandLine(line.split(' '), env);

describe('a command line of gliderlabs/registrator', () => {
  it.each([
    [
      'consul://localhost:8500',
      { CONSUL_ADDRESS: 'http://localhost:8500', ETCD_ENDPOINTS: [], CONSUL_TAKE_OVER: 'yes' },
      { layout: 'consul', compatible: true },
    ],
    ['consul:', { CONSUL_ADDRESS: 'http://127.0.0.1:8500' }, {}],
    ['consul-unix:///run/consul.sock', { CONSUL_ADDRESS: 'unix:///run/consul.sock' }, {}],
    [
      '-ip 10.0.0.7 -tags prod,eu -internal -explicit=true -cleanup -resync 600 consul://10.0.0.1:8500',
      { CONSUL_ADDRESS: 'http://10.0.0.1:8500', RESYNC: 600_000 },
      { ip: '10.0.0.7', tags: 'prod,eu', internal: true, explicit: true },
    ],
    [
      '-ttl 60 --ttl-refresh=30 -retry-attempts -1 -resync 999999 -useIpFromLabel ip etcd://10.0.0.1:2379/services',
      { ETCD_ENDPOINTS: ['http://10.0.0.1:2379'], LEASE: 60_000, RESYNC: 86_400_000, POLICIES: ['services'] },
      { layout: 'address', prefix: '/services', ipLabel: 'ip' },
    ],
    ['etcd://etcd', { ETCD_ENDPOINTS: ['http://etcd:2379'] }, { prefix: '' }],
    ['skydns2://10.0.0.1:2379/shop.internal', {}, { layout: 'skydns', domain: 'shop.internal' }],
  ])('is translated: %s', (line, settings, services) => {
    const found = read(line);
    expect(found.settings).toMatchObject({ ...settings, SERVICES: services });
    expect(found.words).toEqual([]);
  });

  it('may contain --dry-run', () => {
    expect(read('--dry-run -ip 10.0.0.7 consul://localhost:8500')).toMatchObject({
      flags: { 'dry-run': true },
    });
  });

  it("causes notes about differences from this registrator, and uses the engine's socket from DOCKER_HOST", () => {
    expect(read('-deregister on-success etcd://e').notes).toHaveLength(2);
    expect(read('consul:').notes).toEqual([]);
    expect(read('consul:', { DOCKER_HOST: 'unix:///x/docker.sock' }).settings.DOCKER_SOCKET).toBe(
      '/x/docker.sock',
    );
  });

  it.each([
    ['zookeeper://z/p', 'zookeeper:// is not supported'],
    ['-tags {{.Name}} consul:', '-tags has a template'],
    ['-nonsense consul:', 'there is no flag "-nonsense"'],
  ])('is rejected with the reason: %s', (line, reason) => {
    expect(() => read(line)).toThrow(reason);
  });
});
