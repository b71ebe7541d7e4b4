/** Follows the remedy of a problem on lab hosts. test/remedies/ has a row for each call. */
import { expect } from 'vitest';
import type { Problem } from '../../src/admin/status/problems.js';
import type { CommandCode } from '../../src/lib/finding-codes.js';
import { commandLineOf } from '../../src/lib/remedy.js';
import { type Choices, follow, type Hosts, untilEnded, untilFound } from '../remedies/follow.js';
import { openebs } from './cli.js';
import { failure, LONG_WAIT_MS } from './exec.js';
import type { LabHost } from './lab.js';

export interface LabChoices extends Choices {
  /** Chooses among several findings with the code. */
  readonly object?: string;
  /** A second code that has the same remedies in this state. */
  readonly alsoEnds?: CommandCode;
}

const POLLING = { timeout: LONG_WAIT_MS, interval: 1000 };
/** Without a terminal, a command names the option that agrees to its question. */
const CONSENT = /add (--yes|--confirm [\w-]+)/;

/**
 * Waits until `status` reports the code, runs its first remedy, and waits until the problem has ended.
 * @param hosts the first one runs `status`. The others are those that a remedy may name
 * @returns what the command has printed
 */
export async function followRemedy(
  hosts: readonly [LabHost, ...LabHost[]],
  code: CommandCode,
  { alsoEnds, object, ...choices }: LabChoices = {},
): Promise<string> {
  const [reader] = hosts;
  let printed = '';
  const lab: Hosts = {
    async findings() {
      const { stdout } = await openebs(reader, 'status --format json');
      const { findings } = JSON.parse(stdout) as { findings: Problem[] };
      const all = findings.flatMap((problem) => [problem, ...problem.consequences]);
      return all.filter((one) => object === undefined || one.object === object);
    },
    async follow(command, name = reader.name) {
      const host = hosts.find((one) => one.name === name);
      if (host === undefined) throw new Error(`the remedy must run on host ${name}`);
      const run = (line: string) =>
        host.shell(`DOCKER_CONFIG=/run/docker-config ${line}`, { timeoutMs: 300_000 });
      const line = commandLineOf({ command });
      const asked = await run(line);
      const [, consent] = CONSENT.exec(asked.stderr) ?? [];
      const result = asked.code !== 0 && consent !== undefined ? await run(`${line} ${consent}`) : asked;
      if (result.code !== 0) throw new Error(failure(line, result));
      printed = result.stdout + result.stderr;
    },
  };
  const finding = await untilFound(lab, code, POLLING);
  const twin = alsoEnds && (await untilFound(lab, alsoEnds, POLLING));
  if (twin) expect(twin.remedies).toEqual(finding.remedies);
  await follow(lab, finding, 0, choices, POLLING);
  if (twin) await untilEnded(lab, twin, false, POLLING);
  return printed;
}
