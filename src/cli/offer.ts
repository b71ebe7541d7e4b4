/** Asks for something that the user can also add later. */
import { splitLines } from '../lib/text.js';
import { type CommandContext, Failure, printLines } from './command.js';

/** Asks until `add` accepts an answer, or the answer is empty. It shows at once why one has failed. */
export async function offer(
  context: CommandContext,
  question: string,
  add: (answer: string) => Promise<void>,
): Promise<void> {
  for (;;) {
    context.printError(`${question} (Enter: later): `);
    const answer = await context.input.readLine();
    if (answer === null) return;
    try {
      await add(answer);
      return;
    } catch (reason) {
      if (!(reason instanceof Failure)) throw reason;
      printLines(context, splitLines(reason.message));
    }
  }
}
