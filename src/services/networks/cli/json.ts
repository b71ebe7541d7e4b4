/** The JSON of the commands `network ...`. */
import { orPlan } from '../../../cli/json/common.js';
import { boolean, extended, messages, named, partial, string, strings } from '../../../cli/json/shape.js';
import type { NetworkView } from '../requests.js';

const network = named<NetworkView>('network', {
  name: string,
  isInternal: boolean,
  isEncrypted: boolean,
  hosts: strings,
  containers: strings,
  problems: messages,
  faults: messages,
});

/** It has only its name if no host has the network. */
export const newNetworkJson = orPlan(partial(network));

export const networkRowJson = extended(network, { network: string });
