/** Follows a remedy as a user would: reads `status`, runs the command, and sees the problem end. */
import { expect, vi } from 'vitest';
import type { Code } from '../../src/lib/finding-codes.js';
import type { Finding } from '../../src/lib/finding.js';
import { commandLineOf } from '../../src/lib/remedy.js';

/** Hosts in memory, or in the lab. */
export interface Hosts {
  /** What `status --format json` reports, also the consequences. */
  findings(): Promise<Finding[]>;
  /**
   * Runs a command, agrees to its questions, and rejects if it fails.
   * @param host missing: the one that has answered `findings`
   * @param input what the user enters, if the command asks for more than consent
   */
  follow(words: readonly string[], host?: string, input?: string): Promise<unknown>;
}

/** What a user adds to the printed words. */
export interface Choices {
  readonly blanks?: Readonly<Record<string, string>>;
  readonly input?: string;
  /** Does what the advice asks for before its command, such as "remove the cause". */
  readonly first?: () => unknown;
  /** The problem may end as a note, as a failure does whose schedule the user has turned off. */
  readonly leavesNote?: boolean;
}

export interface Polling {
  readonly timeout: number;
  readonly interval: number;
}

export function untilFound(hosts: Hosts, code: Code, polling: Polling): Promise<Finding> {
  return vi.waitFor(async () => {
    const all = await hosts.findings();
    const identities = all.map((one) => `${one.code} ${one.key}`);
    expect(identities).toEqual([...new Set(identities)]);
    const finding = all.find((one) => one.code === code && one.remedies.length > 0);
    if (finding === undefined) throw new Error(`no ${code} with a remedy in ${JSON.stringify(all)}`);
    return finding;
  }, polling);
}

/** The same problem with another key, such as that of a further volume, is no end. */
export function untilEnded(
  hosts: Hosts,
  { code }: Finding,
  leavesNote: boolean,
  polling: Polling,
): Promise<void> {
  return vi.waitFor(async () => {
    const left = (await hosts.findings()).filter((one) => one.code === code);
    expect(left.filter(({ level }) => !(leavesNote && level === 'note'))).toEqual([]);
  }, polling);
}

/** @param index of the remedy in the finding */
export async function follow(
  hosts: Hosts,
  finding: Finding,
  index: number,
  { blanks = {}, first, input, leavesNote = false }: Choices,
  polling: Polling,
): Promise<void> {
  const { code, key, remedies, todo } = finding;
  const remedy = remedies[index];
  if (remedy === undefined) throw new Error(`${code} has no such remedy: ${todo}`);
  expect(todo).toContain(commandLineOf(remedy));
  if (first) {
    await first();
    // Otherwise the row would pass with any command.
    expect(await hosts.findings()).toContainEqual(expect.objectContaining({ code, key }));
  }
  const words = remedy.command.map((word) => (remedy.blanks?.includes(word) ? blanks[word]! : word));
  await hosts.follow(words, remedy.host, input);
  await untilEnded(hosts, finding, leavesNote, polling);
}
