/** Rehearsals on a host in memory. campaign/protection shows that the confinement holds on a real engine. */
import { expect, it } from 'vitest';
import type { ContainerSpec } from '../../../../../src/docker/shapes.js';
import { WatchCluster } from '../../../../fakes/services/backups/watch-cluster.js';

async function rehearse(specs: Record<string, ContainerSpec>, isScheduled = false) {
  const cluster = await WatchCluster.withVolume();
  await cluster.backUpProject(specs);
  const engine = cluster.engines.one;
  const started: ContainerSpec[] = [];
  engine.onChange = (change) => {
    if (change.startsWith('start ')) started.push(engine.containers.get(change.slice('start '.length))!.spec);
  };
  const { error, remarks, state } = await cluster.ended(await cluster.beginRehearsal(isScheduled));
  expect([...engine.containers.keys(), ...engine.networks.keys()]).toEqual([]);
  expect(await cluster.volumeNames()).toEqual(['db']);
  return { error, remarks, started, state };
}

it('gives a container only copies, and nothing else that its backup asks for', async () => {
  const forged = {
    Env: ['A=1'],
    Labels: { 'traefik.enable': 'true', 'com.docker.compose.project': 'shop' },
    HostConfig: {
      Binds: ['db:/data', '/:/host', '/srv/other:/other', 'secrets:/secrets'],
      PortBindings: { '80/tcp': [{ HostPort: '80' }] },
      SecurityOpt: ['seccomp=unconfined'],
      VolumesFrom: ['app'],
      IpcMode: 'host',
      Runtime: 'other',
      CgroupParent: '/',
    },
  };
  const { remarks, started, state } = await rehearse({ web: forged });
  expect({ state, remarks }).toEqual({
    state: 'succeeded',
    remarks: [expect.stringMatching(/ran after \d+ s/) as string, 'started, without a health check: web'],
  });
  expect(started).toHaveLength(1);
  expect(started[0]).toMatchObject({ Env: ['A=1'], Labels: { 'traefik.enable': 'false' } });
  expect(started[0]?.Labels).not.toHaveProperty(['com.docker.compose.project']);
  expect(Object.keys(started[0]?.HostConfig ?? {}).filter((field) => field in forged.HostConfig)).toEqual([
    'SecurityOpt',
  ]);
  expect(started[0]?.HostConfig).toMatchObject({
    SecurityOpt: ['label=disable'],
    Mounts: [
      { Type: 'bind', Source: expect.stringMatching(/\/data\/0$/) as string },
      { Type: 'tmpfs', Target: '/other' },
      { Type: 'tmpfs', Target: '/secrets' },
    ],
  });
});

it.each<[string, ContainerSpec['HostConfig']]>([
  ['it is privileged', { Privileged: true }],
  ['it uses the network of its host', { NetworkMode: 'host' }],
  ['it uses the network of a container that does not start', { NetworkMode: 'container:vpn' }],
  ['it sees the processes of its host', { PidMode: 'host' }],
  ['it uses devices', { Devices: [{ PathOnHost: '/dev/sda' }] }],
  ['it needs the capability SYS_ADMIN', { CapAdd: ['CHOWN', 'SYS_ADMIN'] }],
  ['it uses /var/run/docker.sock', { Binds: ['/var/run/docker.sock:/var/run/docker.sock:ro'] }],
])('names a service and does not start it if %s', async (reason, HostConfig) => {
  const { remarks, started } = await rehearse({ web: {}, agent: { HostConfig } });
  expect(remarks.join('; ')).toContain(`not started: agent, because ${reason}`);
  expect(started).toHaveLength(1);
});

it('runs by schedule no image that only the repository names', async () => {
  const { error, started } = await rehearse({ web: {} }, true);
  expect(error).toContain(
    'no service can start: not started: web, because the project no longer uses its image',
  );
  expect(started).toEqual([]);
});
