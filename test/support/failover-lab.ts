/** Three hosts with a shop with a standby, whose data is in Ceph or on the third host. */
import { expect } from 'vitest';
import { addCephPool, type CephOptions, type LabCeph, startCeph } from './ceph.js';
import { installCephClient } from './ceph-client.js';
import { withCli } from './cli.js';
import { LONG_WAIT_MS, waitFor } from './exec.js';
import { Shop } from './failover-shop.js';
import { closeAll, initCluster, joinCluster, waitForVoters } from './forming.js';
import type { LabHost } from './lab.js';
import { recordsOf, startProductHost } from './product.js';

/** The fields of a project's record that tests wait for. */
interface FailoverRecord {
  readonly node: string;
  readonly standby: string | null;
  readonly version: string | null;
  readonly problems: readonly string[];
  readonly running: readonly string[];
  readonly number: number;
  readonly takeover?: {
    readonly from: string;
    readonly state: string;
    readonly step?: string;
    readonly problem?: string;
  };
}

export interface FailoverLabOptions {
  /** Without it, the third host stores the volumes, and runs no project. */
  readonly ceph?: CephOptions;
  readonly hasDatabase: boolean;
  readonly settings: Readonly<Record<string, string>>;
  /** As in `LabOptions`. */
  readonly dataRoot?: string;
}

/** The hosts by their parts in the next failover. */
export interface Places {
  readonly active: LabHost;
  readonly standby: LabHost;
  readonly third: LabHost;
  /** Counts the failovers so far. */
  readonly number: number;
}

export class FailoverLab {
  readonly hosts: LabHost[] = [];
  readonly shop: Shop;
  ceph: LabCeph | undefined;
  readonly #options: FailoverLabOptions;
  readonly #off = new Set<LabHost>();

  constructor(options: FailoverLabOptions) {
    this.#options = options;
    this.shop = new Shop(options);
  }

  async start(): Promise<void> {
    const { ceph, dataRoot, settings } = this.#options;
    const bootScript = withCli() + this.shop.bootScript;
    for (const name of ['one', 'two', 'three']) {
      const CLUSTER_API = ceph || name !== 'three' ? 'on' : 'off';
      const options = { name, bootScript, ...(dataRoot !== undefined && { dataRoot }) };
      this.hosts.push(await startProductHost(options, { NODE_ID: name, CLUSTER_API, ...settings }));
    }
    const [one, two, three] = this.hosts as [LabHost, LabHost, LabHost];
    const token = await initCluster(one);
    for (const host of [two, three]) await joinCluster(host, token);
    await waitForVoters(one, 3);
    if (ceph) {
      this.ceph = await startCeph(ceph);
      for (const host of this.hosts) await installCephClient(host);
      await addCephPool(this.ceph, this.hosts);
    }
    await this.shop.deploy(one, three, ceph ? { pool: 'ceph' } : {});
  }

  async powerOff(...hosts: LabHost[]): Promise<void> {
    for (const host of hosts) this.#off.add(host);
    await Promise.all(hosts.map((host) => host.powerOff()));
  }

  async powerOn(...hosts: LabHost[]): Promise<void> {
    await Promise.all(hosts.map((host) => host.powerOn()));
    for (const host of hosts) this.#off.delete(host);
  }

  /** Ends the faults that a failed test has left. */
  async repair(): Promise<void> {
    await this.powerOn(...this.#off);
    for (const host of this.hosts) {
      await host.mend();
      await host.shellOk('iptables -w -F INPUT; iptables -w -F OUTPUT');
    }
  }

  /** Waits until the record of a project fits, as this host reads it. */
  untilRecord(host: LabHost, what: string, fits: (record: FailoverRecord) => boolean, name = 'shop') {
    const read = async () => {
      const [entry] = await recordsOf(host, `/openebs/failovers/${name}`);
      const record = entry?.value as FailoverRecord | undefined;
      return record && fits(record) ? record : expect.fail(JSON.stringify(record));
    };
    return waitFor(what, read, { timeoutMs: LONG_WAIT_MS, everyMs: 500, ignoreErrors: true });
  }

  /** Waits until the cluster is whole, and the shop works and can fail over. */
  async untilReady(): Promise<Places> {
    const [first] = this.hosts as [LabHost];
    await waitForVoters(first, 3);
    await waitFor(
      'no host has old containers or a pause',
      async () => {
        const keys = (await recordsOf(first, '/openebs/')).map(({ key }) => key);
        return !keys.some((key) => /^\/openebs\/(transient\/project-evictions|failover-pauses)\//.test(key));
      },
      { timeoutMs: LONG_WAIT_MS, everyMs: 1000, ignoreErrors: true },
    );
    const { services } = this.shop;
    const isReady = ({ takeover, problems, running, standby, version }: FailoverRecord) =>
      !takeover &&
      problems.length === 0 &&
      standby !== null &&
      version !== null &&
      running.length === services.length;
    const record = await this.untilRecord(first, 'the shop has a standby', isReady);
    const named = (name: string | null) => this.hosts.find((host) => host.name === name)!;
    const [active, standby] = [named(record.node), named(record.standby)];
    await this.shop.untilWorksOn(active);
    const third = this.hosts.find((host) => host !== active && host !== standby)!;
    return { active, standby, third, number: record.number };
  }

  /** Waits until a host has neither containers nor the network of the shop. */
  async untilCleared(host: LabHost): Promise<void> {
    const filter = ['-q', '-f', 'label=com.docker.compose.project=shop'];
    const left = async () =>
      (await host.ok('ps', '-a', ...filter)) + (await host.ok('network', 'ls', ...filter));
    await waitFor(`${host.name} has removed the shop`, async () => (await left()) === '', { everyMs: 1000 });
  }

  /** Drops the packets between a host and the data. Returns the function that ends this. */
  cutFromData(host: LabHost): Promise<() => Promise<unknown>> {
    return dropOutgoing(host, this.ceph ? `-d ${this.ceph.address}` : '-p tcp --dport 13260:14259');
  }

  /** Returns the warnings and errors of each plugin since this call. */
  watchLogs(): () => string {
    const known = this.hosts.map((host) => host.log().length);
    const tail = (host: LabHost, index: number) => {
      const lines = host.log().slice(known[index]).replaceAll('\\', '').split('\n');
      const important = lines.filter((line) => /"level":"(warn|error|fatal)"/.test(line));
      return important
        .slice(-25)
        .map((line) => `${host.name} ${line.slice(line.indexOf('"level"')).slice(0, 500)}`);
    };
    return () => this.hosts.flatMap(tail).join('\n');
  }

  async close(): Promise<void> {
    await closeAll(this.hosts);
    await this.ceph?.close();
    this.shop.close();
  }
}

/** Drops the packets of a host that match. Returns the function that ends this. */
export async function dropOutgoing(host: LabHost, match: string): Promise<() => Promise<unknown>> {
  await host.shellOk(`iptables -w -I OUTPUT -o eth0 ${match} -j DROP`);
  return () => host.shellOk(`iptables -w -D OUTPUT -o eth0 ${match} -j DROP`);
}
