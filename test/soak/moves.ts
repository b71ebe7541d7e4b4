/**
 * Moves between the two pools of the host, as faults of the soak test. They hit the writers of checksummed
 * blocks.
 */
import { openebsOk } from '../support/cli.js';
import { sleep, waitFor } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';
import { statusOf } from '../support/product.js';
import { type Fault, killPlugin } from './faults.js';

const otherThan = (pool: string) => (pool === 'default' ? 'instant' : 'default');

const moveTo = (host: LabHost, volume: string, pool: string) =>
  openebsOk(host, `volume move ${volume} --pool ${pool} --restart`);

/** Each volume returns to its pool, because other faults look for it there. */
export const moveFaults: readonly Fault[] = [
  {
    name: 'volume moved to another pool, and back',
    weight: 2,
    hitsBlocks: true,
    async run(host, volume) {
      const { pool } = await statusOf(host, volume);
      await moveTo(host, volume, otherThan(pool));
      await moveTo(host, volume, pool);
    },
  },
  {
    name: 'plugin killed while a volume is moved',
    weight: 3,
    hitsBlocks: true,
    async run(host, volume, random) {
      const { pool } = await statusOf(host, volume);
      // The command fails if the kill hits its request.
      const moving = moveTo(host, volume, otherThan(pool)).catch(() => undefined);
      await sleep(random.below(6000));
      await killPlugin(host);
      await moving;
      await waitFor('the plugin answers', () => openebsOk(host, 'operation ls'), { ignoreErrors: true });
      await moveTo(host, volume, otherThan(pool));
      await moveTo(host, volume, pool);
    },
  },
];
