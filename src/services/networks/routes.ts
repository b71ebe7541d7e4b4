/** The calls between the hosts. All but the report need CLUSTER_API=on. */
import { z } from 'zod';
import type { RequestRoute } from '../../cluster/link/link.js';
import { interfaceShape } from './interfaces.js';
import { networkName } from './record.js';

const texts = z.array(z.string()).readonly();

const localNetworkShape = z.object({
  name: z.string(),
  driver: z.string(),
  isInternal: z.boolean(),
  /** The user's containers in it, also stopped ones. */
  containers: texts,
  /** The Compose project that has created it; empty if none has. */
  project: z.string(),
  /** Why it cannot become, or serve as, a network of all hosts. */
  blockers: texts,
  /** Its pin runs. */
  isPinned: z.boolean(),
  /** What the last test with packets has found, with the remedies. */
  faults: texts.default([]),
});
/** A network as one engine has it. */
export type LocalNetwork = z.infer<typeof localNetworkShape>;

const reportShape = z.object({
  sharesEngine: z.boolean(),
  hasLiveRestore: z.boolean(),
  interface: interfaceShape.nullable(),
  /** Null if its engine is in none. */
  swarm: z.object({ isJoinedByPlugin: z.boolean(), isManager: z.boolean(), managers: texts }).nullable(),
  networks: z.array(localNetworkShape),
  /** Why its last check of the networks has failed. */
  problem: z.string().nullable(),
});
export type HostReport = z.infer<typeof reportShape>;

/** Takes the names of networks. */
export const reportRoute: RequestRoute<readonly string[], HostReport> = {
  name: 'network-report',
  action: 'ask',
  input: z.array(networkName).readonly(),
  output: reportShape,
  timeoutMs: 45_000,
};

const swarmShape = z.object({
  token: z.string(),
  /** As `HOST:PORT`. */
  managers: texts,
  nodeIds: texts,
  /** The names of its overlay networks. */
  networks: texts,
  /** True if it has services, secrets, configs, or nodes that are not hosts of the cluster. */
  hasObjects: z.boolean(),
});
/** What only a manager knows. It contains a secret. */
export type SwarmFacts = z.infer<typeof swarmShape>;

/** Takes the key of the plugin's Swarm. Answers with null unless the host is one of its managers. */
export const swarmRoute: RequestRoute<string, SwarmFacts | null> = {
  name: 'network-swarm',
  action: 'ask the Swarm on',
  input: z.string(),
  output: swarmShape.nullable(),
  timeoutMs: 45_000,
};

const changeShape = z.object({
  /** The host replaces its own network of this name. */
  convert: networkName.optional(),
  /** The host, a manager, removes this network from the Swarm. */
  remove: networkName.optional(),
});
export type HostChange = z.infer<typeof changeShape>;

/** Lets a host follow the record now. */
export const applyRoute: RequestRoute<HostChange, null> = {
  name: 'network-apply',
  action: 'change the networks of',
  input: changeShape,
  output: z.null(),
};

/** Another host that has not answered the packets of this one. */
export interface PacketLoss {
  readonly node: string;
  /** Small packets arrive. */
  readonly isOnlyLarge: boolean;
}

/** Takes the name of a network. Answers with the address of the host's pin; null unless that runs. */
export const pinAddressRoute: RequestRoute<string, string | null> = {
  name: 'network-pin',
  action: 'ask',
  input: networkName,
  output: z.ipv4().nullable(),
};

/** Lets a host send its test packets now. The report has the result. */
export const testRoute: RequestRoute<null, null> = {
  name: 'network-test',
  action: 'test the networks of',
  input: z.null(),
  output: z.null(),
  timeoutMs: 120_000,
};
