/**
 * DNS names for CoreDNS and SkyDNS: each running container under its hostname, as in Kontena's registrator.
 * CoreDNS's plugin etcd defines the layout: /skydns/<domain reversed>/<name>/<ID> = {"host": address, "ttl":
 * seconds, "group": name}.
 */
import { z } from 'zod';
import type { PolicyDefinition } from '../policy.js';
import { addressOn, dnsEntry, isOneOff, notOnNetwork, ttlOption } from './serving.js';

const config = z.strictObject({
  domain: z.string().min(1).default('skydns.local').describe('DNS domain of the names'),
  network: z.string().min(1).default('bridge').describe('network whose addresses are registered'),
  ...ttlOption,
});

export const skydns: PolicyDefinition<z.infer<typeof config>> = {
  name: 'skydns',
  config,
  functions: {
    container(subject, { domain, network, ttl }, remarks) {
      const { id, container, labels } = subject;
      const host = addressOn(subject, network);
      if (!container || (host === '' && !container.running)) return null;
      if (host === '') remarks.expected(notOnNetwork(subject, network));
      else if (isOneOff(labels)) remarks.expected('it was started by "docker compose run"');
      else
        return Object.fromEntries([
          dnsEntry(`${container.hostname}.${domain}`, id.slice(0, 12), { host, ttl }),
        ]);
      return null;
    },
  },
};
