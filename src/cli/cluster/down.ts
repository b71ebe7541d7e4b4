/**
 * Takes the cluster down: requests it, then polls until all hosts have stopped their volumes and this host's
 * plugin is disabled.
 */
import { existsSync } from 'node:fs';
import type { InputOf } from '../../admin/contract.js';
import type { ClusterMessage } from '../../admin/messages.js';
import type { Teardown } from '../../cluster/teardown-decision.js';
import { few } from '../../lib/text.js';
import { type CommandContext, exitCodes, Failure, type Run } from '../command.js';
import { outputOfPlan, reviewPlan } from '../consent.js';
import { findPlugin } from '../engine-client.js';
import { askNodes } from '../nodes.js';
import { namesOfNodes } from '../../admin/host-names.js';
import { waitFor } from '../wait.js';
import type { TimeoutOption } from './change.js';
import { confirmClusterId, type ConfirmOption } from './confirm.js';
import type { clusterDownJson } from '../json/cluster.js';
import type { JsonOf } from '../json/shape.js';

interface DownOptions extends ConfirmOption, TimeoutOption {
  readonly purge: boolean;
  readonly force: boolean;
}

const IS_DOWN = 'the plugin on this host is already disabled: there is nothing to take down';
const PURGE = 'This removes all volumes, their data and all records from all hosts of the cluster.';

export const takeClusterDown: Run<DownOptions, JsonOf<typeof clusterDownJson>> = async (call, context) => {
  const { purge, force, timeout: timeoutMs } = call.options;
  const known = await clusterUnlessDown(context, purge);
  if (known === null && call.options.dryRun) return outputOfPlan([IS_DOWN]);
  if (known === null) return { document: { cluster: null, down: true, purged: false }, text: `${IS_DOWN}\n` };
  // Only `--purge` needs the ID, because it deletes data.
  const withoutYes = { ...call, options: { ...call.options, yes: false } };
  const confirm = purge ? await confirmClusterId(withoutYes, context, PURGE, known.id) : call.options.confirm;
  const request = { purge, force, confirm };
  const question = confirm === undefined ? 'Take the cluster down?' : null;
  const dryRun = await reviewPlan(context, call.options, question, async () => {
    await context.admin.post('/v1/cluster/down', { ...request, isPreview: true });
    return [
      'Each host stops its volumes and etcd, and disables its plugin.',
      purge ? PURGE : 'All data is kept.',
    ];
  });
  if (dryRun) return dryRun;
  const nameOf = namesOfNodes((await askNodes(context)).nodes);
  const { cluster } = await waitUntilDown(context, request, { timeoutMs, nameOf });
  const data = purge
    ? 'All volumes and their data are removed. If you use a Ceph of your own, check that with "rbd ls": a Ceph that did not answer keeps its images'
    : 'All data is kept. To start the cluster again, run "docker plugin enable openebs" on each host';
  const rest = force ? '. Hosts that were unavailable keep the data on their own disks' : '';
  return {
    document: { cluster, down: true, purged: purge },
    text: `cluster ${cluster} is down: this host has disabled its plugin, and the other hosts do the same. ${data}${rest}\n`,
  };
};

async function waitUntilDown(
  context: CommandContext,
  request: InputOf<'POST', '/v1/cluster/down'>,
  { timeoutMs, nameOf }: { readonly timeoutMs: number; readonly nameOf: (id: string) => string },
): Promise<Teardown> {
  /** The same request starts the teardown and returns its progress. */
  const send = (limitMs?: number) => context.admin.post('/v1/cluster/down', request, limitMs);
  // `waitFor` retries after every failure, but a refusal must end the command: so the first request is sent
  // here.
  let last = await send();
  await waitFor(context, {
    timeoutMs,
    async poll(pollMs) {
      try {
        last = await send(pollMs);
        return { isOff: false };
      } catch (reason) {
        const isGone = reason instanceof Failure && reason.exitCode === exitCodes.unreachable;
        if (!isGone || last.waitingFor.length > 0) throw reason;
        // The plugin stops as soon as all hosts have stopped their volumes. From then on the engine shows
        // whether it is disabled.
        return { isOff: (await findPlugin(context.engine).catch(() => null))?.Enabled !== true };
      }
    },
    missing({ isOff }) {
      const hosts = last.waitingFor.map(nameOf);
      if (hosts.length > 0) return `waiting for ${few(hosts)} to stop serving volumes`;
      return isOff ? null : 'all hosts have stopped serving volumes: stopping etcd and disabling the plugin';
    },
  });
  return last;
}

/**
 * Asks for the cluster, and resolves to null if a teardown has disabled the plugin of this host. If a user
 * has disabled it by hand, the other hosts may still run. A teardown writes finished-teardown.json, or with
 * `--purge` removes it and node.json.
 */
async function clusterUnlessDown(context: CommandContext, purge: boolean): Promise<ClusterMessage | null> {
  try {
    return await context.admin.get('/v1/cluster');
  } catch (reason) {
    const plugin = await findPlugin(context.engine).catch(() => null);
    const state = '/var/lib/openebs';
    const wasTakenDown = existsSync(`${state}/finished-teardown.json`) || !existsSync(`${state}/node.json`);
    if (purge || plugin?.Enabled !== false || !context.isRoot || !wasTakenDown) throw reason;
    return null;
  }
}
