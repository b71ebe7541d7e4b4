/** Temporary faults of a host with an etcd member. */
import type { MemberReport } from '../../src/cluster/members/formation-view.js';
import { sleep, waitFor } from './exec.js';
import { formationOf, waitForVoters } from './forming.js';
import type { LabHost } from './lab.js';
import { processesNamed } from './product.js';
import type { Register } from './register.js';

export interface MemberFault {
  readonly name: string;
  /** @returns a function that ends the fault, without waiting for a recovery */
  begin(host: LabHost): Promise<() => Promise<unknown>>;
}

const dropPackets = (name: string, chain: string): MemberFault => ({
  name,
  async begin(host) {
    await host.shellOk(`iptables -w -I ${chain} -j DROP`);
    return () => host.shellOk(`iptables -w -D ${chain} -j DROP`);
  },
});

export const cutBothWays: MemberFault = {
  name: 'host disconnected from the network',
  async begin(host) {
    await host.cut();
    return () => host.mend();
  },
};

export const cutInbound = dropPackets('incoming packets dropped', 'INPUT -i eth0');
export const cutOutbound = dropPackets('outgoing packets dropped', 'OUTPUT -o eth0');

export const killed: MemberFault = {
  name: 'etcd killed',
  async begin(host) {
    await host.shellOk(`kill -KILL ${String(await etcdPid(host))}`);
    return () => Promise.resolve();
  },
};

export const stopped: MemberFault = {
  name: 'etcd suspended with SIGSTOP',
  async begin(host) {
    const pid = String(await etcdPid(host));
    await host.shellOk(`kill -STOP ${pid}`);
    return () => host.shellOk(`kill -CONT ${pid}`);
  },
};

export const paused: MemberFault = {
  name: 'etcd paused with docker pause',
  async begin(host) {
    await host.ok('pause', 'openebs-etcd');
    return () => host.ok('unpause', 'openebs-etcd');
  },
};

/**
 * Uses netem if the kernel has it. Otherwise it limits the rate and drops random packets, which most kernels
 * that run Docker can do.
 */
export const slowLink: MemberFault = {
  name: 'slow link that loses packets',
  async begin(host) {
    const netem = await host.shell('tc qdisc add dev eth0 root netem delay 200ms loss 5%');
    if (netem.code === 0) return () => host.shellOk('tc qdisc del dev eth0 root');
    const loss = 'INPUT -i eth0 -m statistic --mode random --probability 0.05 -j DROP';
    await host.shellOk(
      `tc qdisc add dev eth0 root tbf rate 400kbit burst 4k latency 400ms && iptables -w -I ${loss}`,
    );
    console.log(
      'this kernel has no netem: the link has 400 kbit/s and loses 5 % of its packets, without an additional delay',
    );
    return () => host.shellOk(`tc qdisc del dev eth0 root; iptables -w -D ${loss}`);
  },
};

/** Each write to the disk takes one second. Reads and other containers are not affected. */
export const slowDisk: MemberFault = {
  name: 'slow disk',
  async begin(host) {
    const pid = String(await etcdPid(host));
    const limit = (old: string, unified: string) =>
      host.shellOk(`
        disk=$(findmnt -no MAJ:MIN -T /var/lib/openebs | tr -d ' ')
        group=$(sed -n 's/^[0-9]*:blkio://p' /proc/${pid}/cgroup)
        if [ -n "$group" ]; then echo "$disk ${old}" >/sys/fs/cgroup/blkio$group/blkio.throttle.write_iops_device
        else echo "$disk wiops=${unified}" >/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/${pid}/cgroup)/io.max; fi`);
    await limit('1', '1');
    return () => limit('0', 'max');
  },
};

export const flaps: readonly MemberFault[] = [
  cutBothWays,
  cutInbound,
  cutOutbound,
  killed,
  stopped,
  paused,
  slowLink,
  slowDisk,
];

export async function etcdPid(host: LabHost): Promise<number> {
  const found = (await processesNamed(host, 'etcd')).filter((line) => line.endsWith(' etcd'));
  if (found.length !== 1)
    throw new Error(`${host.name} runs ${String(found.length)} etcd processes instead of 1`);
  return Number(found[0]!.split(' ')[0]);
}

/** True if one of the members runs on this host. */
export function runsOneOf({ address }: LabHost, members: readonly MemberReport[]): boolean {
  return members.some(({ peerUrl }) => peerUrl.includes(`//${address}:`));
}

/** Waits until one of the hosts reports a healthy leader, and returns the host that runs it. */
export function leaderAmong(hosts: readonly LabHost[]): Promise<LabHost> {
  return waitFor('etcd has a leader', async () => {
    for (const host of hosts) {
      const formation = await formationOf(host).catch(() => null);
      const leader = formation?.members.find((member) => member.leader && member.healthy);
      const found = leader && hosts.find((one) => runsOneOf(one, [leader]));
      if (found) return found;
    }
    return false;
  });
}

export interface LeaderFaultOptions {
  readonly voters: readonly LabHost[];
  /** Host that is asked whether all voters are healthy again. */
  readonly watcher: LabHost;
  /** Must have clients on all voters. */
  readonly register: Register;
  /** Minimum duration of the fault. It lasts longer if the other voters need more time to continue. */
  readonly leastMs: number;
}

/**
 * Causes the fault on the leader's host. Checks that the clients of the other voters can write during the
 * fault, and all clients after it.
 */
export async function testFaultOnLeader(fault: MemberFault, meeting: LeaderFaultOptions): Promise<void> {
  const { voters, watcher, register, leastMs } = meeting;
  const leader = await leaderAmong(voters);
  const began = performance.now();
  const endFault = await fault.begin(leader);
  const minimumDuration = sleep(leastMs);
  await register.waitForWrites(voters.filter((host) => host !== leader));
  const interruptionMs = performance.now() - began;
  await minimumDuration;
  await endFault();
  const endedAt = performance.now();
  await register.waitForWrites(voters);
  await waitForVoters(watcher, voters.length);
  const seconds = (ms: number) => (ms / 1000).toFixed(1);
  console.log(
    `${fault.name} on the leader's host ${leader.name}: each other voter wrote five times within ${seconds(interruptionMs)} s; ` +
      `all voters were healthy ${seconds(performance.now() - endedAt)} s after the fault ended`,
  );
}
