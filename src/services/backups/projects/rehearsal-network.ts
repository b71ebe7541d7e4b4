/** The network of a rehearsal. Its containers reach each other, but neither the host nor anything beyond. */
import { writeFile } from 'node:fs/promises';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { unlessMissing } from '../../../lib/files.js';
import type { BackupDeps } from '../deps.js';
import { networkNameOf, REHEARSAL_LABEL } from './confinement.js';

const OPTION = 'com.docker.network.bridge';
/** Older engines reject the gateway mode `isolated`, or do not know gateway modes. */
const FIRST_WITH_ISOLATED = 28;

/** Returns `setSysctl` for a plugin that sees the host's /proc through `view`. */
export function sysctlWriter(view: (hostPath: string) => string): BackupDeps['setSysctl'] {
  return (name, value) => writeFile(view(`/proc/sys/${name}`), value);
}

/**
 * Creates the network of an operation.
 * @throws `conflict` if the host cannot be closed to it
 */
export async function createNetwork(ctx: Ctx, deps: BackupDeps, operation: string): Promise<void> {
  const { engine } = deps;
  const name = networkNameOf(operation);
  const hasIsolatedMode = Number.parseInt((await engine.info(ctx)).version, 10) >= FIRST_WITH_ISOLATED;
  await engine.create(ctx, 'networks', name, {
    Driver: 'bridge',
    Internal: true,
    EnableIPv6: false,
    CheckDuplicate: true,
    Options: {
      [`${OPTION}.inhibit_ipv4`]: 'true',
      ...(hasIsolatedMode && {
        [`${OPTION}.gateway_mode_ipv4`]: 'isolated',
        [`${OPTION}.gateway_mode_ipv6`]: 'isolated',
      }),
    },
    Labels: { [REHEARSAL_LABEL]: operation },
  });
  const { Id = '' } = (await engine.inspect(ctx, 'networks', name)) ?? {};
  await closeBridge(deps, `br-${Id.slice(0, 12)}`);
}

/**
 * A bridge without an address still passes packets to the host: Linux accepts those for any of its addresses
 * on each interface, and gives each one a link-local IPv6 address. Sending them needs no capability.
 */
async function closeBridge({ setSysctl }: BackupDeps, bridge: string): Promise<void> {
  try {
    // The host has no route into this network, so the filter drops each packet from it.
    await setSysctl(`net/ipv4/conf/${bridge}/rp_filter`, '1');
    // A kernel without IPv6 lacks the parameter.
    await unlessMissing(setSysctl(`net/ipv6/conf/${bridge}/disable_ipv6`, '1'));
  } catch (cause) {
    const text = `cannot close this host to the network of the rehearsal: make /proc/sys/net writable for root (${String(cause)})`;
    throw new AppError('conflict', text, { cause });
  }
}
