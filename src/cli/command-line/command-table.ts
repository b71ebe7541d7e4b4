/** Finds commands by the words of their names. */
import type { Command } from './declaration.js';

/** Docker accepts the first two for its own commands, and calls the hosts of a Swarm nodes. */
const SYNONYMS: Readonly<Record<string, string>> = { ls: 'list', rm: 'remove', host: 'node', add: 'create' };

export class CommandTable {
  /** Sorted by name. */
  readonly commands: readonly Command[];
  /** The summary of each group in the help, by the first word of its commands. */
  readonly groups: Readonly<Record<string, string>>;
  /** By each name that is accepted. */
  readonly #accepted = new Map<string, Command>();

  constructor(commands: readonly Command[], groups: Readonly<Record<string, string>>) {
    this.commands = commands.toSorted((one, other) => (one.name < other.name ? -1 : 1));
    this.groups = groups;
    for (const command of commands) for (const name of namesOf(command)) this.#accepted.set(name, command);
    // `pool create` is a command of its own, and no synonym of `pool add`.
    for (const command of commands) this.#accepted.set(command.name, command);
  }

  /** Returns the command that has these words as its name or alias. A group, such as `volume`, has none. */
  find(words: readonly string[]): Command | undefined {
    return this.#accepted.get(words.join(' '));
  }

  /** Returns the commands of a group, which the user may have named with a synonym. */
  commandsOf(words: readonly string[]): readonly Command[] {
    return this.commands.filter(({ name }) => spellingsOf(name).some((one) => beginsWith(one, words)));
  }

  /** Returns the words that can follow `words` in the name of a command. */
  wordsAfter(words: readonly string[]): readonly string[] {
    return wordsAt(
      words.length,
      this.commandsOf(words).map(({ name }) => name),
    );
  }

  /** Like `wordsAfter`, but includes aliases, which are accepted and never suggested. */
  acceptedWordsAfter(words: readonly string[]): readonly string[] {
    return wordsAt(
      words.length,
      [...this.#accepted.keys()].filter((name) => beginsWith(name, words)),
    );
  }
}

function namesOf({ aliases = [], name, projectAlias }: Command): string[] {
  return [name, ...aliases, ...(projectAlias === undefined ? [] : [projectAlias])].flatMap(spellingsOf);
}

/** Returns the name, and each combination of the synonyms of its words. */
function spellingsOf(name: string): string[] {
  const [first = '', ...rest] = name.split(' ');
  const words = [first, SYNONYMS[first] ?? []].flat();
  if (rest.length === 0) return words;
  return spellingsOf(rest.join(' ')).flatMap((end) => words.map((word) => `${word} ${end}`));
}

function beginsWith(name: string, words: readonly string[]): boolean {
  const own = name.split(' ');
  return words.every((word, index) => own[index] === word);
}

function wordsAt(index: number, names: readonly string[]): readonly string[] {
  return [...new Set(names.flatMap((name) => name.split(' ')[index] ?? []))];
}
