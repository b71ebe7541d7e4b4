/** Finds commands by the words of their names. */
import type { Command } from './declaration.js';

/** The commands under one heading of the help. */
export interface Section {
  readonly title: string;
  readonly commands: readonly Command[];
}

export class CommandTable {
  readonly sections: readonly Section[];
  /** In the order of the help. */
  readonly commands: readonly Command[];

  constructor(sections: readonly Section[]) {
    this.sections = sections;
    this.commands = sections.flatMap((section) => section.commands);
  }

  /** Returns the command that has these words as its name or alias. A group, such as `volume`, has none. */
  find(words: readonly string[]): Command | undefined {
    const wanted = words.join(' ');
    return this.commands.find(({ name, alias }) => name === wanted || alias === wanted);
  }

  /** Returns the words that can follow `words` in the name of a command, in the order of the help. */
  wordsAfter(words: readonly string[]): readonly string[] {
    const names = this.commands.map(({ name }) => name);
    return nextWords(names, words);
  }

  /** Like `wordsAfter`, but includes aliases, which are accepted and never suggested. */
  acceptedWordsAfter(words: readonly string[]): readonly string[] {
    const names = this.commands.flatMap(({ name, alias = name }) => [name, alias]);
    return nextWords(names, words);
  }
}

/** Tells whether a name begins with these words. */
export function beginsWith(name: string, words: readonly string[]): boolean {
  const own = name.split(' ');
  return words.every((word, index) => own[index] === word);
}

function nextWords(names: readonly string[], words: readonly string[]): readonly string[] {
  const next = names
    .filter((name) => beginsWith(name, words))
    .flatMap((name) => name.split(' ')[words.length] ?? []);
  return [...new Set(next)];
}
