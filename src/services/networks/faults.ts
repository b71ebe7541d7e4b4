/** Says what is wrong with the networks, as this host sees them. */
import type { Ctx } from '../../context.js';
import { PROJECT_LABEL } from '../../docker/container-labels.js';
import { nameOf } from '../../docker/containers.js';
import { about, type Finding, wrong } from '../../lib/finding.js';
import { few } from '../../lib/text.js';
import { disconnectedFrom } from './connections.js';
import type { NetworkDeps } from './deps.js';
import type { PacketTest } from './packet-test.js';
import type { PacketLoss } from './routes.js';

export async function findFaults(ctx: Ctx, deps: NetworkDeps, test: PacketTest): Promise<Finding[]> {
  const findings: Finding[] = [];
  for (const { name } of deps.sharesEngine ? (deps.networks.known()?.networks ?? []) : []) {
    const object = `network ${name}`;
    findings.push(...describeLosses(deps, name, test.lossesIn(name)));
    for (const container of await disconnectedFrom(ctx, deps, name)) {
      const application = container.Config.Labels?.[PROJECT_LABEL] ?? nameOf(container);
      const todo = 'wait: the plugin connects it again. If this lasts, "docker openebs network ls" says why';
      const finding = wrong(
        'network-disconnected',
        object,
        `container ${nameOf(container)} has lost it`,
        todo,
      );
      findings.push(
        about({ key: `${object} of container ${nameOf(container)}`, application, isOutage: true }, finding),
      );
    }
  }
  return findings;
}

/** Returns one finding for each kind of loss. */
export function describeLosses(
  { networks, node, records }: NetworkDeps,
  name: string,
  losses: readonly PacketLoss[],
): Finding[] {
  const { isEncrypted = false, mtu = 0 } = networks.known()?.networks.find((one) => one.name === name) ?? {};
  return Array.from(
    Map.groupBy(losses, ({ isOnlyLarge }) => isOnlyLarge),
    ([isOnlyLarge, some]) => {
      const between = `between host ${records.nodeName(node)} and ${few(some.map((one) => records.nodeName(one.node)).toSorted())}`;
      const loss = (packets: string, what: string, todo: string) =>
        about(
          { key: `${packets} of network ${name}` },
          wrong(
            'network-loses-packets',
            `network ${name}`,
            what,
            todo,
            'the containers of these hosts do not reach each other',
          ),
        );
      if (isOnlyLarge)
        return loss(
          'large packets',
          `loses large packets ${between}`,
          `let the network of the hosts carry packets of ${String(mtu)} bytes (MTU). Or give their interfaces its real MTU, and create network ${name} again`,
        );
      return loss(
        'packets',
        `carries no packets ${between}`,
        `open UDP 4789, and TCP and UDP 7946${isEncrypted ? ', and the protocol ESP,' : ''} between these hosts`,
      );
    },
  );
}
