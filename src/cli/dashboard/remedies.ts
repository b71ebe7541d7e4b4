/** Runs the remedy of a problem. The page sends only its ID and the values of its blanks, never a command. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { namesOfNodes } from '../../admin/host-names.js';
import { readStatus } from '../../admin/status/documents.js';
import { problemsOf } from '../../admin/status/problems.js';
import { commandLineOf, type Remedy } from '../../lib/remedy.js';
import { quote, splitLines } from '../../lib/text.js';
import {
  type CommandContext,
  exitCodes,
  Failure,
  type LoadedCommand,
  NotFound,
  type Output,
  type PageCommand,
  printLines,
} from '../command.js';
import { requireConsent } from '../consent.js';
import type { Query } from './messages.js';
import { type OfferedRemedy, offeredRemedies } from './remedy-buttons.js';

export const runRemedy: PageCommand = async (query, context) => {
  const { finding, kind, remedy } = await findRemedy(context, query['id']);
  const command = fillBlanks(remedy, query);
  if (remedy.host !== undefined) await kind.requireHost?.(context, finding, remedy.host);
  const run = await load(context, command);
  const readLine = async () => {
    const answer = await context.input.readLine();
    // Somebody else may have ended the problem while the plan was open, for example with another update.
    if (answer === 'y') await findRemedy(context, query['id']);
    return answer;
  };
  const checking = { ...context, input: { isTerminal: true, readLine } };
  printLines(context, [`sudo ${commandLineOf({ command })}`, '']);
  if (kind.plan !== null) {
    printLines(context, [kind.plan]);
    await requireConsent(checking, { yes: false }, { question: 'Run it?', outcome: 'nothing was changed' });
  }
  return run(checking);
};

/** @throws NotFound unless `status` gives that remedy now */
async function findRemedy(
  { admin, services }: CommandContext,
  id: string | undefined,
): Promise<OfferedRemedy> {
  const status = await readStatus(admin, services);
  const self = namesOfNodes(status.nodes.nodes)(status.cluster.node);
  const offered = problemsOf(status).flatMap((problem) => offeredRemedies(problem, services, self));
  const found = offered.find((one) => one.id === id);
  if (found) return found;
  throw new NotFound('nothing was changed, because the problem has ended or has another remedy now');
}

/** @throws Failure if a value is missing, or could count as an option */
function fillBlanks({ blanks = [], command }: Remedy, query: Query): string[] {
  return command.map((word) => {
    if (!blanks.includes(word)) return word;
    const value = query[word]?.trim() ?? '';
    if (value !== '' && !value.startsWith('-')) return value;
    throw new Failure(exitCodes.usage, `nothing was changed, because ${quote(value)} is no valid ${word}`);
  });
}

async function load(context: CommandContext, [, ...words]: readonly string[]): Promise<LoadedCommand> {
  return words[0] === 'openebs' ? context.loadCommand(words.slice(1)) : (own) => runWithDocker(own, words);
}

async function runWithDocker({ engine }: CommandContext, words: readonly string[]): Promise<Output> {
  await promisify(execFile)('docker', ['--host', engine.endpoint, ...words]).catch((cause: unknown) => {
    throw new Failure(exitCodes.failed, splitLines((cause as Error).message.trim()), { cause });
  });
  return { document: null, text: '' };
}
