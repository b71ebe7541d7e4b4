/**
 * The faults that a project with a standby must survive without a human, under pgbench and a writer that
 * syncs. After each, every acknowledged write is there, and no writer has written after its successor.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest';
import { openebs, untilStatus } from '../../support/cli.js';
import { execOk, sleep, waitFor } from '../../support/exec.js';
import { dropOutgoing, type FailoverLab, type Places } from '../../support/failover-lab.js';
import { requireSoakImage, SHOP_PORT } from '../../support/failover-shop.js';
import type { LabHost } from '../../support/lab.js';
import { withPublishedPorts } from '../../support/pages.js';
import { recordsOf } from '../../support/product.js';
import { serversByRule, type TraefikDocument } from '../../support/routes.js';
import { suspendProcesses } from '../../support/suspension.js';

export const SETTINGS = { FAILOVER_AFTER: '20s' };
/** A failover would have begun by then. */
export const BEYOND_FAILOVER_MS = 30_000;

export const ETCD_PORTS = '-p tcp -m multiport --ports 23790,23791';

/**
 * Sets the hosts up, and gives each test a shop that is ready. Returns a function that tells where it
 * runs.
 */
export function useLab(lab: FailoverLab): () => Places {
  let places: Places;
  beforeAll(() => lab.start(), 1_200_000);
  beforeEach(async ({ onTestFailed }) => {
    const logs = lab.watchLogs();
    onTestFailed(() => {
      console.log(logs());
    });
    await lab.repair();
    places = await lab.untilReady();
  });
  afterAll(() => lab.close());
  return () => places;
}

/** Checks that the shop has its data on this host, after this many failovers in all. */
export async function expectShop(lab: FailoverLab, host: LabHost, number: number): Promise<void> {
  await lab.shop.untilWorksOn(host);
  await lab.shop.verify(host);
  const record = await lab.untilRecord(host, 'no failover is in progress', ({ takeover }) => !takeover);
  expect(record).toMatchObject({ node: host.name, number });
}

/** Waits until the registry and Traefik's file on another host name this host, and no other. */
async function untilPublished({ address }: LabHost, other: LabHost): Promise<void> {
  const check = async () => {
    const file = readFileSync(join(other.run, 'openebs/traefik/openebs.yml'), 'utf8');
    const servers = serversByRule(JSON.parse(file) as TraefikDocument);
    expect(servers).toEqual({ 'Host(`shop`)': [`http://${address}:${String(SHOP_PORT)}`] });
    const services = await recordsOf(other, '/openebs/services/shop/');
    expect(services).toMatchObject([{ value: { address, port: SHOP_PORT } }]);
    return true;
  };
  await waitFor('Traefik and the registry know the shop', check, { ignoreErrors: true, everyMs: 1000 });
}

/** Stops all processes of a host, as a hypervisor does. Returns the function that resumes them. */
async function suspend(host: LabHost): Promise<() => Promise<unknown>> {
  await host.cut();
  const resume = suspendProcesses(host);
  return async () => {
    await host.mend();
    resume();
  };
}

const outages: Record<string, (host: LabHost) => Promise<() => Promise<unknown>>> = {
  'is cut off from all': async (host) => {
    await host.cut();
    return () => host.mend();
  },
  'is cut off from etcd only': (host) => dropOutgoing(host, ETCD_PORTS),
  'is suspended and resumed': suspend,
};

/** Declares the tests in which the host of the shop fails. */
export function testLostHost(lab: FailoverLab, places: () => Places): void {
  test('traps 1 and 14: the host loses power, the shop starts without it, and it starts nothing when it returns', async () => {
    const { active, standby, third, number } = places();
    await requireSoakImage(third);
    for (const host of lab.hosts)
      await host.shellOk(withPublishedPorts('traefik.json').replaceAll('sudo ', ''));
    await untilPublished(active, third);
    await lab.powerOff(active);
    await expectShop(lab, standby, number + 1);
    await lab.shop.untilAnswers(standby, third);
    await untilPublished(standby, third);
    const starts = lab.shop.watchStarts();
    await lab.powerOn(active);
    await lab.untilCleared(active);
    await expectShop(lab, standby, number + 1);
    expect(starts()).toEqual([]);
    expect(await third.ok('ps', '-aq', '-f', 'name=writer')).toBe('');
  });

  test.each(Object.entries(outages))(
    'trap 2: the host %s: one writer, and it gives up when it learns',
    async (_, begin) => {
      const { active, standby, number } = places();
      const end = await begin(active);
      try {
        await expectShop(lab, standby, number + 1);
      } finally {
        await end();
      }
      await lab.untilCleared(active);
      await expectShop(lab, standby, number + 1);
    },
  );

  test('trap 5: the host flaps: short outages move nothing, and long ones move the shop once', async () => {
    const { active, third, number } = places();
    const flap = async (downMs: number, upMs: number) => {
      await active.cut();
      await sleep(downMs);
      await active.mend();
      await sleep(upMs);
    };
    for (let round = 0; round < 4; round += 1) await flap(3000, 6000);
    await expectShop(lab, active, number);
    // If an outage interrupts its check of the standby, the host chooses another one. While it is cut off,
    // the choice is fixed.
    await active.cut();
    const [record] = await Promise.all([
      lab.untilRecord(third, 'the shop has not moved yet', ({ node }) => node === active.name),
      flap(BEYOND_FAILOVER_MS, 10_000),
    ]);
    const standby = lab.hosts.find(({ name }) => name === record.standby) ?? expect.fail('no standby');
    await flap(BEYOND_FAILOVER_MS, 10_000);
    await lab.untilCleared(active);
    await expectShop(lab, standby, number + 1);
  });
}

/** Each returns the function that lets the lab reboot the host. */
const diskFaults: Record<string, (host: LabHost) => Promise<() => Promise<unknown>>> = {
  'fails with I/O errors': async (host) => {
    await execOk('xfs_io', ['-x', '-c', 'shutdown', host.lib]);
    return () => Promise.resolve();
  },
  'does not answer': async (host) => {
    await execOk('fsfreeze', ['--freeze', host.lib]);
    return () => execOk('fsfreeze', ['--unfreeze', host.lib]);
  },
};

/** Declares the tests in which the disk with /var/lib fails, while the network works. */
export function testDeadDisk(lab: FailoverLab, places: () => Places): void {
  test.each(Object.entries(diskFaults))(
    'the disk of the host %s: it hands the shop over, and status names the disk',
    async (fault, begin) => {
      const { active, standby, third, number } = places();
      const end = await begin(active);
      try {
        await expectShop(lab, standby, number + 1);
        await untilStatus(third, 'it names the disk', ({ findings }) =>
          findings.some(({ object, what }) => object === `host ${active.name}` && what.includes(fault)),
        );
        expect((await openebs(third, 'status --verbose')).stdout).not.toContain('TCP 23790');
      } finally {
        await end();
        await lab.powerOff(active);
      }
      const starts = lab.shop.watchStarts();
      await lab.powerOn(active);
      await lab.untilCleared(active);
      await expectShop(lab, standby, number + 1);
      expect(starts()).toEqual([]);
    },
  );
}

/** Declares the tests in which several hosts fail. */
export function testLostHosts(lab: FailoverLab, places: () => Places): void {
  /** The standby cannot reach the data, so it dies after the decision and before the end. */
  const loseBoth = async ({ active, standby, third }: Places) => {
    await lab.cutFromData(standby);
    await lab.powerOff(active);
    await lab.untilRecord(
      third,
      'the standby has begun',
      ({ node, takeover }) => node === standby.name && takeover?.step === 'attaching its volumes',
    );
    await lab.powerOff(standby);
  };

  test('the standby dies in the failover, and finishes it when it returns', async () => {
    const { standby, number } = places();
    await loseBoth(places());
    await lab.powerOn(standby);
    await expectShop(lab, standby, number + 1);
  });

  test('the standby dies in the failover, and only the old host returns', async () => {
    const { active, standby, number } = places();
    await loseBoth(places());
    await lab.powerOn(active);
    await expectShop(lab, active, number + 2);
    const starts = lab.shop.watchStarts();
    await lab.powerOn(standby);
    await lab.untilCleared(standby);
    await expectShop(lab, active, number + 2);
    expect(starts()).toEqual([]);
  });

  test('the standby dies right after the failover, before the shop has another standby', async () => {
    const { active, standby, third, number } = places();
    await dropOutgoing(standby, `-d ${third.address} -p tcp --dport 23792`);
    await lab.powerOff(active);
    await expectShop(lab, standby, number + 1);
    await lab.powerOff(standby);
    await lab.powerOn(active);
    await expectShop(lab, active, number + 2);
  });

  test('all lose power, and Ceph returns last', async () => {
    const { active, standby } = places();
    await active.ok('update', '--restart=no', 'writer');
    await lab.powerOff(...lab.hosts);
    await lab.ceph?.powerOff();
    const logs = lab.watchLogs();
    await lab.powerOn(...lab.hosts);
    if (lab.ceph) {
      await waitFor('a start has failed', () => logs().includes('cannot mount volume'), { everyMs: 1000 });
      await lab.ceph.powerOn();
    }
    // If the old host needs longer to boot than FAILOVER_AFTER, the standby takes over.
    const now = await lab.untilReady();
    expect([active.name, standby.name]).toContain(now.active.name);
    await expectShop(lab, now.active, now.number);
  });
}
