/** Runs the conformance suite as a user does: as a command, with the socket of a driver. */
import { execFile } from 'node:child_process';
import { resolve } from 'node:path';

export interface Outcome {
  readonly group: string;
  readonly case: string;
  readonly verdict: string;
  readonly detail: string;
  readonly tookMs: number;
}

const conformanceProgram = ['--import', 'tsx', 'test/conformance/main.ts'];
const conformanceFolder = resolve(import.meta.dirname, '../..');

function conformance(
  ...args: string[]
): Promise<{ readonly code: number; readonly stdout: string; readonly stderr: string }> {
  return new Promise((settle) => {
    const limits = { cwd: conformanceFolder, timeout: 400_000, maxBuffer: 2 ** 26 };
    const program = [...conformanceProgram, ...args];
    const child = execFile(process.execPath, program, limits, (_error, stdout, stderr) => {
      settle({ code: child.exitCode ?? -1, stdout, stderr });
    });
  });
}

/** @throws Error if the command writes to standard error */
export async function runSuite(
  socket: string,
  ...args: string[]
): Promise<{ code: number; cases: Outcome[] }> {
  const { code, stdout, stderr } = await conformance('--socket', socket, '--format', 'json', ...args);
  if (stderr !== '') throw new Error(stderr);
  return { code, cases: (JSON.parse(stdout) as { cases: Outcome[] }).cases };
}

/** Lists the failed cases as texts. A run's summary cuts off long diffs, but not these lines. */
export const failures = (cases: readonly Outcome[]): string[] =>
  cases
    .filter(({ verdict }) => verdict === 'failed')
    .map(({ group, case: name, detail }) => `${group}: ${name}: ${detail}`);
