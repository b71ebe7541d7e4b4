/** The network of a copy. Its containers reach each other, but neither the host nor anything beyond. */
import { writeFile } from 'node:fs/promises';
import type { TextMap } from '../../../docker/shapes.js';
import { AppError } from '../../../errors.js';
import { unlessMissing } from '../../../lib/files.js';

/** Writes a parameter of the host's kernel, such as `net/ipv4/ip_forward`. */
export type SetSysctl = (name: string, value: string) => Promise<void>;

export const BRIDGE_OPTION = 'com.docker.network.bridge';
/** Older engines reject the gateway mode `isolated`, or do not know gateway modes. */
const FIRST_WITH_ISOLATED = 28;

/** For a plugin that sees the host's /proc through `view`. */
export function sysctlWriter(view: (hostPath: string) => string): SetSysctl {
  return (name, value) => writeFile(view(`/proc/sys/${name}`), value);
}

/** Returns the options that give the host no address in an internal network. */
export function isolatingOptions(engineVersion: string): TextMap {
  return {
    [`${BRIDGE_OPTION}.inhibit_ipv4`]: 'true',
    ...(Number.parseInt(engineVersion, 10) >= FIRST_WITH_ISOLATED && {
      [`${BRIDGE_OPTION}.gateway_mode_ipv4`]: 'isolated',
      [`${BRIDGE_OPTION}.gateway_mode_ipv6`]: 'isolated',
    }),
  };
}

/**
 * A bridge without an address still passes packets to the host: Linux accepts those for any of its addresses
 * on each interface, and gives each one a link-local IPv6 address. Sending them needs no capability.
 * @throws `conflict`
 */
export async function closeBridge(setSysctl: SetSysctl, networkId: string): Promise<void> {
  const bridge = `br-${networkId.slice(0, 12)}`;
  try {
    // The host has no route into this network, so the filter drops each packet from it.
    await setSysctl(`net/ipv4/conf/${bridge}/rp_filter`, '1');
    // A kernel without IPv6 lacks the parameter.
    await unlessMissing(setSysctl(`net/ipv6/conf/${bridge}/disable_ipv6`, '1'));
  } catch (cause) {
    const text = `cannot close this host to the network of the copy: make /proc/sys/net writable for root (${String(cause)})`;
    throw new AppError('conflict', text, { cause });
  }
}
