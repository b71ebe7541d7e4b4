/** Counts what the plugin does for a request. A count holds on any machine, so its limit can be tight. */
import { sleep } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';
import { askAdmin } from '../support/product.js';
import { sized } from './table.js';

/** With this option, the engine logs each call. */
export const COUNTING_ENGINE = ['--debug'];

export interface Counts {
  /** Also the forks of the mounter, which serves each request in a process. */
  readonly processes: number;
  readonly 'engine calls': number;
  readonly 'etcd writes': number;
}

/** What the plugin does after its answer belongs to the request. */
const AFTER_MS = sized(400, 0);

async function readCounts(host: LabHost, plugin: number): Promise<Counts> {
  const lastPid = await host.shellOk(`nsenter -t ${String(plugin)} -p cat /proc/sys/kernel/ns_last_pid`);
  const { revision } = JSON.parse(await askAdmin(host, '/v1/revision')) as { revision: number };
  return {
    processes: Number(lastPid),
    'engine calls': host.log().match(/msg="Calling [A-Z]+ /g)?.length ?? 0,
    'etcd writes': revision,
  };
}

/**
 * Returns the least of several rounds, because the regular tasks run meanwhile.
 * @param request must not call the engine itself
 * @param prepare runs before each round, and is not counted
 */
export async function count(
  host: LabHost,
  request: (round: number) => Promise<unknown>,
  prepare: (round: number) => Promise<unknown> = () => Promise.resolve(),
): Promise<Counts> {
  const plugin = await host.pluginPid();
  const rounds: (readonly [Counts, Counts])[] = [];
  for (let round = 0; round < sized(5, 1); round += 1) {
    await prepare(round);
    await sleep(AFTER_MS);
    const before = await readCounts(host, plugin);
    await request(round);
    await sleep(AFTER_MS);
    rounds.push([before, await readCounts(host, plugin)]);
  }
  const least = (kind: keyof Counts) =>
    Math.min(...rounds.map(([before, after]) => after[kind] - before[kind]));
  return {
    // Reading the number takes one.
    processes: least('processes') - 1,
    'engine calls': least('engine calls'),
    'etcd writes': least('etcd writes'),
  };
}
