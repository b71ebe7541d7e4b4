/** Finds commands by the words of their names. */
import { commands } from '../commands/all.js';
import type { Command } from './declaration.js';

/** Returns the command that has these words as its name or alias. A group, such as `volume`, has none. */
export function commandNamed(words: readonly string[]): Command | undefined {
  const wanted = words.join(' ');
  return commands.find(({ name, alias }) => name === wanted || alias === wanted);
}

/** Returns the words that can follow `words` in the name of a command, in the order of the help. */
export function wordsAfter(words: readonly string[]): readonly string[] {
  return nextWords(
    commands.map(({ name }) => name),
    words,
  );
}

/** Like `wordsAfter`, but includes aliases, which are accepted and never suggested. */
export function acceptedWordsAfter(words: readonly string[]): readonly string[] {
  return nextWords(
    commands.flatMap(({ name, alias = name }) => [name, alias]),
    words,
  );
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
