/** Opens a single host for others to join, and sets the number of voting etcd members. */
import { isIP } from 'node:net';
import type { VoterCount } from '../../cluster/state/cluster-records.js';
import { quote } from '../../lib/text.js';
import { exitCodes, Failure, type Run } from '../command.js';
import { turnClusterApiOn } from '../install/settings.js';
import { untilStarted } from '../install/usable.js';
import { count } from '../output/table.js';
import { changeCluster, type TimeoutOption } from './change.js';
import { invite, requestToken } from './tokens.js';
import type { newClusterJson, votersJson } from '../json/cluster.js';
import type { JsonOf } from '../json/shape.js';

interface InitOptions extends TimeoutOption {
  readonly advertise: string;
  readonly voters: VoterCount | undefined;
  readonly hosts: number | undefined;
  readonly clusterApi: boolean;
  readonly trustedNetwork: boolean;
}

/**
 * Runs `cluster init`. If it runs again with the same address, it only creates another token. With another
 * address, it moves this host there, and creates a token only for `--hosts`.
 */
export const initCluster: Run<InitOptions, JsonOf<typeof newClusterJson>> = async (call, context) => {
  const { advertise: address, clusterApi, voters, hosts } = call.options;
  if (isIP(address) === 0)
    throw new Failure(
      exitCodes.usage,
      `invalid --advertise ${quote(address)}: use the IP address at which other hosts reach this host`,
    );
  await untilStarted(context);
  const { formation } = await context.admin.get('/v1/cluster');
  const former = formation?.advertise ?? address;
  const body = { advertise: address, voters, isNetworkTrusted: call.options.trustedNetwork || undefined };
  const cluster = await changeCluster(call, context, {
    request: (timeoutMs) => context.admin.post('/v1/cluster/init', body, timeoutMs),
    missing: (seen) =>
      seen.formation?.advertise === address ? null : `restarting the plugin with the address ${address}`,
  });
  if (clusterApi) await turnClusterApiOn(call, context);
  const document = { cluster: cluster.id, advertise: address };
  if (former !== address && hosts === undefined)
    return { document, text: `The address of this host is now ${address}.\n` };
  const created = await requestToken(context, { hosts }).catch((reason: unknown) => {
    if (!(reason instanceof Failure)) throw reason;
    const text =
      `the cluster is ready, but the plugin could not create a join token: ${reason.message}. ` +
      'Fix this, then run docker openebs cluster token create';
    throw new Failure(reason.exitCode, text, { cause: reason });
  });
  const { token, expiresAt } = created;
  return { text: invite(context, created, clusterApi), document: { ...document, token, expiresAt } };
};

export const setVoters: Run<unknown, JsonOf<typeof votersJson>> = async (call, context) => {
  // The parser has checked that the argument is one of the allowed numbers.
  const request = { voters: Number(call.names[0]) as VoterCount };
  await context.admin.post('/v1/cluster/voters', request);
  return {
    document: request,
    text: `etcd will run on ${count(request.voters, 'host')}, if the cluster has that many\n`,
    notes: ['the plugin changes the etcd members one by one: "docker openebs status" shows the progress'],
  };
};
