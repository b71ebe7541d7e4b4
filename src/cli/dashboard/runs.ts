/**
 * Runs commands for the page, as at a terminal: the page shows what a command prints, and answers its
 * question. So a button has the plan, the question and the checks of its command, and nothing of its own.
 */
import { randomUUID } from 'node:crypto';
import { RecentMap } from '../../lib/recent-map.js';
import { plain, splitLines } from '../../lib/text.js';
import { type CommandContext, exitCodes, NotFound, type Output, type PageCommand } from '../command.js';
import { QUESTION_END } from '../consent.js';
import { plainLines } from '../output/table.js';
import type { RunState } from './messages.js';
import type { Api } from './part.js';

/** An older plan may no longer say what a command would do. */
const ANSWER_MS = 5 * 60_000;
const REMEMBERED_RUNS = 20;

class PageRun {
  #text = '';
  #question: string | null = null;
  #answer: (line: string) => void = () => undefined;
  #result: RunState['result'] = null;

  constructor(context: CommandContext, run: (context: CommandContext) => Promise<Output>) {
    const print = (text: string) => {
      if (text.endsWith(QUESTION_END)) this.#question = plain(text.slice(0, -QUESTION_END.length));
      else this.#text += plainLines(text);
    };
    const input = { isTerminal: true, readLine: () => this.#awaitAnswer() };
    run({ ...context, input, isOnScreen: false, print, printError: print }).then(
      ({ exitCode = exitCodes.ok, notes = [], sentence, text }) => {
        this.#end(exitCode === exitCodes.ok, [sentence ?? text.trimEnd(), ...notes.map(plain)]);
      },
      (reason: unknown) => {
        this.#end(false, splitLines((reason as Error).message).map(plain));
      },
    );
  }

  get state(): RunState {
    return { text: this.#text, question: this.#question, result: this.#result };
  }

  answer(isYes: boolean): void {
    if (this.#question === null)
      throw new NotFound('the command does not wait for an answer any more: begin again');
    this.#question = null;
    this.#answer(isYes ? 'y' : 'n');
  }

  async #awaitAnswer(): Promise<string> {
    const timer = setTimeout(() => {
      this.answer(false);
    }, ANSWER_MS).unref();
    const line = await new Promise<string>((resolve) => (this.#answer = resolve));
    clearTimeout(timer);
    return line;
  }

  #end(isSuccess: boolean, lines: readonly string[]): void {
    this.#result = { isSuccess, text: plainLines(lines.join('\n')) };
  }
}

export function createRunApi(context: CommandContext, commands: Readonly<Record<string, PageCommand>>): Api {
  const runs = new RecentMap<string, PageRun>(REMEMBERED_RUNS);
  const find = (id = '') => {
    const run = runs.get(id);
    if (run) return run;
    throw new NotFound(
      'the dashboard no longer knows this command: "Activity" shows how its operation has ended',
    );
  };
  return {
    async 'POST /api/runs'({ command: name = '', ...query }) {
      const command = Object.hasOwn(commands, name) ? commands[name] : undefined;
      if (command === undefined) throw new NotFound(`the dashboard has no command ${name}`);
      const id = randomUUID();
      runs.set(id, new PageRun(context, (own) => command(query, own)));
      return Promise.resolve({ id });
    },
    'GET /api/run': async ({ id }) => Promise.resolve(find(id).state),
    async 'POST /api/answer'({ id, yes }) {
      find(id).answer(yes === 'true');
      return Promise.resolve({});
    },
  };
}
