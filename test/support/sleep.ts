/** VSMs that sleep, as a user sees them. */
import { expect } from 'vitest';
import { LONG_WAIT_MS, waitFor } from './exec.js';
import type { LabHost } from './lab.js';
import { statusOf } from './product.js';

export const ASLEEP = 'asleep';

/** `NAME STATE` of each container of the volume's target, without the volume's ID. */
export async function targetsOf(host: LabHost, volume: string): Promise<string> {
  const filters = ['-f', 'label=openebs.role=target', '-f', `label=openebs.volume=${volume}`];
  return (await host.ok('ps', '-a', ...filters, '--format', '{{.Names}} {{.State}}')).replace(/-v\w{9}/g, '');
}

export async function untilAsleep(host: LabHost, ...volumes: string[]): Promise<void> {
  for (const volume of volumes) {
    const isAsleep = async () => {
      const [containers, { vsm, error }] = [await targetsOf(host, volume), await statusOf(host, volume)];
      if (containers === 'openebs-target-asleep created' && vsm === ASLEEP) return true;
      return expect.fail(`${containers}; ${vsm}; ${error}`);
    };
    await waitFor(`the VSM of ${volume} is asleep`, isAsleep, { timeoutMs: LONG_WAIT_MS, everyMs: 300 });
  }
}
