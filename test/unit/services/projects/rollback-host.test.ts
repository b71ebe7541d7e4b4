/** A rollback finds out what its host cannot create or start, before it stops anything. */
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { afterEach, beforeEach, expect, it, onTestFinished } from 'vitest';
import { HASH_LABEL } from '../../../../src/docker/saved-container.js';
import type { HostConfig } from '../../../../src/docker/shapes.js';
import {
  type ComposeFile,
  deploymentOf,
  ProjectHost,
} from '../../../fakes/services/projects/project-host.js';
import { ctx } from '../../../fakes/volume-host.js';

const first: ComposeFile = { db: { image: 'db:1', binds: ['data:/data'] } };
const second: ComposeFile = { db: { image: 'db:2', binds: ['data:/data'] } };
const request = { project: 'shop', snapshot: 'good', onDisk: deploymentOf(second) };
const Labels = { 'com.docker.compose.project': 'shop' };

let shop: ProjectHost;

beforeEach(async () => {
  shop = new ProjectHost();
  await shop.start();
  for (const image of ['db:1', 'db:2']) shop.pull(image, '');
  await shop.createVolume('data', 'old rows');
  await shop.up(first);
});

afterEach(() => shop.host.close());

function configure(settings: HostConfig): void {
  const db = shop.engine.containers.get('shop-db')!;
  db.spec = { ...db.spec, HostConfig: { ...db.spec.HostConfig, ...settings } };
}

async function update(): Promise<void> {
  await shop.service.snapshot(ctx, { project: 'shop', name: 'good', onDisk: deploymentOf(first) });
  await shop.settled();
  await shop.up(second);
}

const updateFrom = (settings: HostConfig) => {
  configure(settings);
  return update();
};

/** Returns the settings that publish a port on which this process listens. */
async function takePort(): Promise<HostConfig> {
  const server = createServer().listen(0, '127.0.0.1');
  onTestFinished(() => void server.close());
  await once(server, 'listening');
  const HostPort = String((server.address() as AddressInfo).port);
  return { PortBindings: { '80/tcp': [{ HostIp: '127.0.0.1', HostPort }] } };
}

const createNetwork = (name: string, more: object) =>
  shop.engine.create(ctx, 'networks', name, {
    Driver: 'bridge',
    IPAM: { Config: [{ Subnet: '10.8.0.0/24' }] },
    ...more,
  });

/** The update removes the network `lan`, in which the container had a fixed address. */
async function updateFromLan(more: object = {}): Promise<void> {
  await createNetwork('lan', { Labels, ...more });
  await shop.engine.connect(ctx, 'lan', 'shop-db', { IPAMConfig: { IPv4Address: '10.8.0.5' } });
  await update();
  await shop.engine.remove(ctx, 'networks', 'lan');
}

const createOther = (name: string) => shop.engine.create(ctx, 'containers', name, { Image: 'db:2' });

const obstacles: Record<string, () => Promise<unknown>> = {
  'lacks the runtime nvidia': () => updateFrom({ Runtime: 'nvidia' }),
  'lacks the log driver loki': () => updateFrom({ LogConfig: { Type: 'loki' } }),
  'fewer processors than the limit of 64': () => updateFrom({ NanoCpus: 64e9 }),
  'lacks /dev/ttyUSB0': () => updateFrom({ Devices: [{ PathOnHost: '/dev/ttyUSB0' }] }),
  'lacks /dev/sdq': () => updateFrom({ BlkioDeviceWriteBps: [{ Path: '/dev/sdq', Rate: 1 }] }),
  '/tcp is in use': async () => updateFrom(await takePort()),
  'container vpn, which no longer exists': () => updateFrom({ PidMode: 'container:vpn' }),
  'container vpn, which does not run': async () => {
    await updateFrom({ PidMode: 'container:vpn' });
    await createOther('vpn');
  },
  'lacks the network driver weave': () => updateFromLan({ Driver: 'weave' }),
  'lacks the interface absent0': () => updateFromLan({ Driver: 'macvlan', Options: { parent: 'absent0' } }),
  'fixed addresses of network lan for its network other': async () => {
    await updateFromLan();
    await createNetwork('other', {});
  },
  'another network with the name lan': async () => {
    await updateFromLan();
    await createNetwork('lan', {});
  },
};

it.each(Object.entries(obstacles))('refuses, and changes nothing: %s', async (text, prepare) => {
  await prepare();
  await shop.settled();
  shop.engine.changes.length = 0;
  await expect(shop.service.rollbacks.plan(ctx, request)).rejects.toThrow(text);
  await expect(shop.service.rollbacks.begin(ctx, request)).rejects.toThrow(text);
  expect(shop.engine.changes).toEqual([]);
});

const noObstacles: Record<string, () => Promise<unknown>> = {
  'the newer container has the port': async () => {
    const port = await takePort();
    await updateFrom(port);
    configure(port);
  },
  "the newer container listens in its host's network": async () => {
    await updateFrom(await takePort());
    configure({ NetworkMode: 'host' });
  },
  'a newer network of the project has the subnet': async () => {
    await updateFromLan();
    await createNetwork('newer', { Labels: { ...Labels, [HASH_LABEL]: 'newer' } });
    await shop.engine.connect(ctx, 'newer', 'shop-db', {});
  },
  'a container that did not run lacks its device and its port': async () => {
    await shop.engine.stopContainer(ctx, 'shop-db');
    await updateFrom({ ...(await takePort()), Devices: [{ PathOnHost: '/dev/ttyUSB0' }] });
  },
  'the owner of borrowed volumes does not run': async () => {
    await updateFrom({ VolumesFrom: ['files:ro'] });
    await createOther('files');
  },
};

it.each(Object.entries(noObstacles))('goes on if %s', async (_what, prepare) => {
  await prepare();
  expect(await shop.service.rollbacks.plan(ctx, request)).toMatchObject({ services: [{ service: 'db' }] });
});
