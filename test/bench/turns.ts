/** Compares fio in a volume with a program that reaches the same storage without a device. */
import type { LabHost } from '../support/lab.js';
import { fio, type Job, nameOf, unitOf } from './fio.js';
import { atLeast, median, pairedMedian, sized } from './table.js';

interface Comparison {
  /** It has the container `fio`. */
  readonly host: LabHost;
  readonly rounds: number;
  /** Returns the name of a row from that of its job. */
  readonly rowOf: (job: string) => string;
  readonly yardstick: string;
  /** Returns the requests per second of the yardstick. */
  readonly runYardstick: (job: Job, requests: number) => Promise<number>;
}

/**
 * Adds a row for each job. The two take turns, for about a second each. The jobs take turns too, so that no
 * slow minute has all rounds of one.
 */
export async function compareInTurns(jobs: readonly Job[], comparison: Comparison): Promise<void> {
  const { host, rounds, rowOf, runYardstick, yardstick } = comparison;
  const measured = jobs.map((job) => ({ job, ours: new Array<number>(), theirs: new Array<number>() }));
  for (let round = 0; round < rounds; round += 1)
    for (const { job, ours, theirs } of measured) {
      ours.push(await fio(host, 'fio', job, 1));
      const requests = sized(Math.ceil(1.5 * median(ours)), job.depth * 10);
      theirs.push(await runYardstick(job, requests));
    }
  for (const { job, ours, theirs } of measured) {
    const direct = pairedMedian(ours, theirs);
    atLeast(rowOf(nameOf(job)), median(ours), {
      goal: 0.6 * direct,
      unit: unitOf(job),
      yardstick: `60 % of ${yardstick} (${direct.toFixed(0)})`,
    });
  }
}
