/** What the copy of a container keeps, and what its network is. */
import { expect, it } from 'vitest';
import type { SavedContainer } from '../../../../src/docker/saved-container.js';
import type { ContainerSpec, HostConfig, Image } from '../../../../src/docker/shapes.js';
import { asObject } from '../../../../src/lib/json.js';
import type { CopyDeps } from '../../../../src/services/copies/deps.js';
import { blockerOf } from '../../../../src/services/copies/isolation/restrictions.js';
import { containersOf, type PlannedCopy, startAndCheck } from '../../../../src/services/copies/start.js';
import { asEngine, MemoryEngine } from '../../../fakes/memory-engine.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

function plannedOf(containers: readonly SavedContainer[]): PlannedCopy {
  const services = containers.map((container) => ({
    container,
    count: 1,
    image: stub<Image>({}),
    mounts: [],
  }));
  return { copy: { id: 'id', name: 'copy' }, origin: stub({ containers }), plan: stub({ services }) };
}

function copyOf(spec: ContainerSpec): ContainerSpec {
  const image = { reference: 'shop:1', id: 'sha256:5' };
  const container = {
    id: 'web',
    name: 'web',
    service: 'web',
    image,
    wasRunning: true,
    spec,
    copiedFiles: [],
  };
  return containersOf(plannedOf([container]))[0]!.spec;
}

it('keeps each option that only restricts', () => {
  const HostConfig = {
    SecurityOpt: [
      'no-new-privileges',
      'no-new-privileges:true',
      'seccomp={"defaultAction":"SCMP_ACT_ERRNO"}',
      'apparmor=web',
      'label=type:web_t',
      'label:level:s0:c1,c2',
    ],
    PidsLimit: 50,
    Memory: 2 ** 26,
    MemorySwap: 2 ** 26,
    NanoCpus: 5e8,
    CpuQuota: 5000,
    CpuPeriod: 10_000,
    CpuShares: 2,
    CpusetCpus: '0',
    BlkioDeviceWriteBps: [{ Path: '/dev/sda', Rate: 1000 }],
    StorageOpt: { size: '1G' },
    Ulimits: [{ Name: 'nofile', Soft: 64, Hard: 64 }],
    ReadonlyRootfs: true,
    Runtime: 'runsc',
    IpcMode: 'none',
    CgroupnsMode: 'private',
    NetworkMode: 'none',
    Sysctls: { 'net.ipv4.ip_unprivileged_port_start': '1024' },
    Tmpfs: { '/tmp': 'noexec,size=1m', '/run': '' },
    Mounts: [{ Type: 'tmpfs', Target: '/cache', ReadOnly: true, TmpfsOptions: { SizeBytes: 4096 } }],
  };
  expect(copyOf({ User: '70', HostConfig })).toMatchObject({ User: '70', HostConfig });
});

it('adds the dropped capabilities and the hidden paths of a container to those of each copy', () => {
  const HostConfig = {
    CapDrop: ['ALL'],
    CapAdd: ['CHOWN'],
    MaskedPaths: ['/proc/cpuinfo'],
    ReadonlyPaths: ['/etc'],
  };
  expect(copyOf({ HostConfig }).HostConfig).toMatchObject({
    CapDrop: ['ALL', 'NET_RAW'],
    CapAdd: ['CHOWN'],
    MaskedPaths: expect.arrayContaining(['/proc/cpuinfo', '/proc/kcore']) as string[],
    ReadonlyPaths: expect.arrayContaining(['/etc', '/proc/sys']) as string[],
  });
});

it.each<HostConfig>([
  { SecurityOpt: ['seccomp=unconfined', 'apparmor:unconfined', 'no-new-privileges=false'] },
  { SecurityOpt: ['label=disable', 'label:disable', 'disable', 'label=type:spc_t', 'writable-cgroups=true'] },
  { CapAdd: ['NET_ADMIN', 'cap_net_raw'] },
  { CapAdd: 'SYS_ADMIN' },
  { MaskedPaths: [], ReadonlyPaths: ['/proc/bus'] },
  { Sysctls: { 'net.ipv6.conf.all.disable_ipv6': '0' } },
  { Ulimits: [{ Name: 'rtprio', Soft: 99, Hard: 99 }] },
  { CpuShares: 4096, OomScoreAdj: -1000, OomKillDisable: true, CgroupParent: '/' },
  { IpcMode: 'host', UTSMode: 'host', UsernsMode: 'host', CgroupnsMode: 'host' },
  { DeviceCgroupRules: ['b *:* rwm'], VolumesFrom: ['app'], Binds: ['/:/host'] },
  { PortBindings: { '80/tcp': [{ HostPort: '80' }] }, NetworkMode: 'shop_default' },
])('drops %j', (HostConfig) => {
  expect(blockerOf({ HostConfig })).toBeNull();
  expect(copyOf({ HostConfig })).toEqual(copyOf({}));
});

it('leaves SELinux on, and gives a copy no raw sockets, no devices in memory, and none of its labels', () => {
  const { HostConfig, Labels } = copyOf({
    Labels: { 'traefik.enable': 'true', 'com.docker.compose.project': 'shop' },
    HostConfig: { Tmpfs: { '/tmp': 'dev,suid,rshared,size=1m' } },
  });
  expect(HostConfig).toMatchObject({ SecurityOpt: [], CapDrop: ['NET_RAW'], Tmpfs: { '/tmp': 'size=1m' } });
  expect(Labels).toMatchObject({ 'traefik.enable': 'false', 'com.docker.compose.project': 'copy' });
});

it.each<[string, HostConfig]>([
  ['it is privileged', { Privileged: true }],
  ['it uses the network of its host', { NetworkMode: 'host' }],
  ['it sees the processes of its host', { PidMode: 'host' }],
  ['it uses devices', { Devices: [{ PathOnHost: '/dev/sda' }] }],
  ['it uses devices', { Runtime: 'nvidia' }],
  ['it needs the capability SYS_ADMIN', { CapAdd: ['CHOWN', 'SYS_ADMIN'] }],
  ['it mounts a subpath of a volume', { Mounts: [{ Source: 'db', VolumeOptions: { Subpath: 'a' } }] }],
  ['it uses /var/run/docker.sock', { Binds: ['/var/run/docker.sock:/var/run/docker.sock:ro'] }],
])('does not start a container if %s', (reason, HostConfig) => {
  expect(blockerOf({ HostConfig })).toBe(reason);
});

it.each([
  ['27.5.1', undefined],
  ['28.0.0', 'isolated'],
])('closes the host to the network on engine %s, also with a kernel without IPv6', async (version, mode) => {
  const engine = new MemoryEngine();
  engine.about = { ...engine.about, version };
  const set: string[] = [];
  const setSysctl = (name: string, value: string) => {
    set.push(`${name}=${value}`);
    const missing = Object.assign(new Error('no such file'), { code: 'ENOENT' });
    return name.startsWith('net/ipv6/') ? Promise.reject(missing) : Promise.resolve();
  };
  const store = stub<CopyDeps['store']>({ names: () => Promise.resolve(['copy']) });
  await startAndCheck(ctx, stub({ engine: asEngine(engine), setSysctl, store, settleMs: 0 }), plannedOf([]));
  const { Id, Internal, Options } = engine.networks.get('copy_default')!;
  const bridge = `br-${String(Id).slice(0, 12)}`;
  expect(Internal).toBe(true);
  expect(asObject(Options)['com.docker.network.bridge.gateway_mode_ipv4']).toBe(mode);
  expect(asObject(Options)['com.docker.network.bridge.gateway_mode_ipv6']).toBe(mode);
  expect(set).toEqual([`net/ipv4/conf/${bridge}/rp_filter=1`, `net/ipv6/conf/${bridge}/disable_ipv6=1`]);
});
