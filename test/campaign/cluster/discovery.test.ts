import { resolve } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { createDiscovery, parseDiscovery } from '../../../src/cluster/discovery/spec.js';
import { clusterDigest, encode } from '../../../src/cluster/discovery/datagram.js';
import { formatAddress } from '../../../src/cluster/discovery/discovery.js';
import { createEngineSwarm } from '../../../src/docker/swarm.js';
import { createLog } from '../../../src/log.js';
import { waitFor } from '../../support/exec.js';
import { type LabHost, startLabHost } from '../../support/lab.js';

let one: LabHost;
let two: LabHost;

beforeAll(async () => {
  one = await startLabHost({ name: 'one', images: false });
  two = await startLabHost({ name: 'two', images: false });
});
afterAll(async () => {
  await one.close();
  await two.close();
});

const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const port = 23_792;
const bySwarm = async ({ socket }: LabHost) => {
  const discovery = createDiscovery(parseDiscovery('swarm'), {
    addresses: [],
    fingerprint: '',
    defaultPort: port,
    view: (path) => path,
    swarm: createEngineSwarm(socket),
  });
  return (await discovery.find(ctx)).map(formatAddress).toSorted();
};
const at = ({ address }: LabHost) => `${address}:${String(port)}`;

it('discovery by Swarm finds all nodes if it runs on a manager, and only the managers if it runs on a worker', async () => {
  await expect(bySwarm(one)).rejects.toMatchObject({
    code: 'unavailable',
    message: expect.stringMatching(/^discovery swarm: .*not part of a Swarm/) as string,
  });
  await one.ok('swarm', 'init', '--advertise-addr', one.address);
  // The leader reports its own address either as 0.0.0.0 or correctly.
  expect(await bySwarm(one)).toEqual([at(one)]);
  const token = await one.ok('swarm', 'join-token', '-q', 'worker');
  await two.ok('swarm', 'join', '--token', token, '--advertise-addr', two.address, `${one.address}:2377`);
  await waitFor('the manager sees the worker', async () => (await bySwarm(one)).length === 2, {
    ignoreErrors: true,
  });
  expect(await bySwarm(one)).toEqual([at(one), at(two)]);
  expect(await bySwarm(two)).toEqual([at(one)]);
  await two.ok('swarm', 'leave');
  await expect(bySwarm(two)).rejects.toThrow(/not part of a Swarm/);
  await one.ok('swarm', 'leave', '--force');
});

const program = resolve('test/support/multicast-member.ts');
const group = ['239.255.79.70', '23801', 'ab:cd'];
const queryHex = encode({ nonce: Buffer.alloc(16), cluster: clusterDigest('ab:cd') }).toString('hex');
const node = [process.execPath, '--import', import.meta.resolve('tsx'), program];
const [command = '', ...args] = node;
const byMulticast = async (host: LabHost, fingerprint = 'ab:cd') => {
  const script = [...node, 'find', ...group.slice(0, 2), fingerprint].join(' ');
  return (await host.shellOk(script)).split('\n').toSorted();
};

it('discovery by multicast finds the reachable hosts of the cluster', async () => {
  const address = `${one.address}/24 dev eth0`;
  // The first host announces itself before it has an address.
  await one.shellOk(`ip addr del ${address}`);
  const members = [one, two].map((host) =>
    host.spawn(command, [...args, 'announce', ...group, host.address]),
  );
  for (const member of members)
    await waitFor('the host announces itself', () => member.output().includes('announced'));
  expect(await byMulticast(two)).toEqual([at(two)]);
  expect(await byMulticast(one)).toEqual([at(one)]);
  // The host has an address again, but no default route.
  await one.shellOk(`ip addr add ${address}`);
  await waitFor('the first host is found', async () => (await byMulticast(two)).length === 2);
  expect(await byMulticast(one)).toEqual([at(one), at(two)]);
  expect(await byMulticast(two, 'ab:ce')).toEqual(['']);

  // If a firewall blocks the queries, the search fails instead of finding nothing.
  const wall = 'OUTPUT -o eth0 -p udp --dport 23801 -j DROP';
  await two.shellOk(`iptables -A ${wall}`);
  expect(await byMulticast(two)).toEqual([at(two)]);
  await expect(byMulticast(two, 'ab:ce')).rejects.toThrow(
    /cannot send to the multicast group \(.*EPERM.*static:/,
  );
  await two.shellOk(`iptables -D ${wall}`);

  await one.cut();
  expect(await byMulticast(two)).toEqual([at(two)]);
  await one.mend();
  await waitFor('the first host is found again', async () => (await byMulticast(two)).length === 2);

  // Members ignore queries from other subnets. A query that cannot be answered does not harm them.
  await one.shellOk('ip route add 10.77.0.0/24 dev eth0');
  await two.shellOk(`ip addr del ${two.address}/24 dev eth0; ip addr add 10.77.0.2/24 dev eth0`);
  expect(await byMulticast(two)).toEqual([at(two)]);
  await two.shellOk(`ip addr del 10.77.0.2/24 dev eth0; ip addr add ${two.address}/24 dev eth0`);
  await two.shellOk(fromPortZero(two.address));
  await waitFor('the first host is found again', async () => (await byMulticast(two)).length === 2);
  for (const member of members) await member.stop();
  expect(await byMulticast(two)).toEqual(['']);
});

/** Sends a query from port 0, to which nobody can answer. Only a raw socket can do this. */
const fromPortZero = (address: string) => `perl -MSocket -e '
  socket(my $raw, AF_INET, SOCK_RAW, 17) or die $!;
  setsockopt($raw, 0, 32, inet_aton($ARGV[0])) or die $!;
  my $query = pack("H*", $ARGV[1]);
  my $datagram = pack("nnnn", 0, $ARGV[2], 8 + length $query, 0) . $query;
  send($raw, $datagram, 0, pack_sockaddr_in(0, inet_aton($ARGV[3]))) or die $!;
' ${address} ${queryHex} ${group[1] ?? ''} ${group[0] ?? ''}`;
