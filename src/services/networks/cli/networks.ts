/** The commands `network ...`. */
import { exitCodes, Failure, printLines, type Run } from '../../../cli/command.js';
import { outputOfPlan, type PlanOptions, requireConsent } from '../../../cli/consent.js';
import { type ForceOption, removeEach } from '../../../cli/inspect.js';
import { type ListOptions, listOf } from '../../../cli/output/listing.js';
import { whyNotPrivate } from '../../../cluster/private-network.js';
import { few } from '../../../lib/text.js';
import type { CreationPlan } from '../plan.js';
import type { networkRowJson, newNetworkJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';
import type { removedJson } from '../../../cli/json/common.js';

/** The engine waits 20 s for each step that a Swarm does not answer. */
const REQUEST_MS = 10 * 60_000;

interface CreateOptions extends PlanOptions {
  readonly internal: boolean;
  readonly encrypted: boolean;
  readonly trustedNetwork: boolean;
}

export const createNetwork: Run<CreateOptions, JsonOf<typeof newNetworkJson>> = async (
  { names: [name = ''], options },
  context,
) => {
  const request = { name, isInternal: options.internal, isEncrypted: options.encrypted };
  const { nodes } = await context.admin.get('/v1/nodes');
  const problem = whyNotPrivate(nodes.map(({ address }) => address));
  if (problem !== null && !options.encrypted && !options.trustedNetwork)
    throw new Failure(exitCodes.failed, problem);
  const plan = await context.admin.post('/v1/networks/plans', request, REQUEST_MS);
  if (options.dryRun)
    return outputOfPlan([`Network ${name} connects ${few(plan.hosts, 9)}.`, ...describePlan(name, plan)]);
  if (plan.swarm === 'new' || plan.conversions.length > 0) {
    printLines(context, describePlan(name, plan));
    await requireConsent(context, options, { question: 'Continue?', outcome: 'nothing was changed' });
  }
  context.printError(`connecting ${few(plan.hosts, 9)}\n`);
  const agreed = plan.conversions.map(({ node }) => node);
  const { managers, networks } = await context.admin.post('/v1/networks', { ...request, agreed }, REQUEST_MS);
  const network = networks.find((one) => one.name === name);
  const missing = plan.hosts.filter((host) => !network?.hosts.includes(host));
  const faults = network?.faults ?? [];
  const projects = new Set(
    plan.conversions.map(({ project }) => project).filter((project) => project !== ''),
  );
  return {
    document: network ?? { name },
    text: `${name}\n`,
    sentence: `created network ${name}`,
    notes: [
      ...(missing.length > 0 ? (network?.problems ?? []) : plan.notes),
      ...faults,
      ...(managers.length < 3
        ? [
            `the Swarm has ${String(managers.length)} of three managers: without ${few(managers)}, no container can start in the network`,
          ]
        : []),
      ...Array.from(
        projects,
        (project) =>
          `project ${project} has created the former network: give it "external: true" there before the next "compose up"`,
      ),
      `To use it in a Compose file: networks: { ${name}: { external: true } }`,
    ],
    exitCode: missing.length + faults.length > 0 ? exitCodes.failed : exitCodes.ok,
  };
};

function describePlan(name: string, { conversions, hosts, swarm }: CreationPlan): string[] {
  const costs = [
    `This turns Docker's Swarm mode on for ${few(hosts, 9)}, only to carry the network:`,
    '  - TCP 2377, TCP and UDP 7946, and UDP 4789 must be open between the hosts, and closed to all others.',
    "  - Docker's setting live-restore can no longer be used.",
    '  - A container can start in the network only while most managers of the Swarm are up. Running ones go on.',
  ];
  const converted = conversions.map(({ containers, host }) =>
    containers.length === 0
      ? `Host ${host} has a network ${name}, which is replaced.`
      : `Host ${host} has a network ${name}, which is replaced. These containers lose their connections in it, and get new addresses: ${few(containers, 9)}`,
  );
  return [...(swarm === 'new' ? costs : []), ...converted];
}

export const listNetworks: Run<ListOptions, readonly JsonOf<typeof networkRowJson>[]> = async (
  { options },
  { admin },
) => {
  const { networks } = await admin.get('/v1/networks', {}, REQUEST_MS);
  const heads = ['NETWORK', 'HOSTS', 'CONTAINERS'];
  const rowOf = ({ containers, hosts, name }: (typeof networks)[number]) => [
    name,
    few(hosts, 9),
    String(containers.length),
  ];
  return {
    ...listOf({ items: networks.map((one) => ({ ...one, network: one.name })), heads, rowOf }, options),
    notes: [...new Set(networks.flatMap(({ faults, problems }) => [...problems, ...faults]))],
  };
};

export const removeNetworks: Run<ForceOption, JsonOf<typeof removedJson>> = async (call, { admin }) => {
  const { force } = call.options;
  const notes: string[] = [];
  const output = await removeEach(call, async (name) => {
    notes.push(...(await admin.post('/v1/networks/removals', { name, force }, REQUEST_MS)).notes);
  });
  return { ...output, notes: [...notes, ...(output.notes ?? [])] };
};
