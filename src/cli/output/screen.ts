/** What only a terminal gets: colour, progress in one line, and errors that break between words. */

export type Colour = 'red' | 'green';

export interface Screen {
  readonly columns: number;
  /** False with NO_COLOR. */
  readonly hasColours: boolean;
}

/** Begins each line of progress at a terminal. */
export const PROGRESS_MARK = ' => ';

const ERASE_LINE = '\r\u001B[K';
const CODES: Readonly<Record<Colour, number>> = { red: 31, green: 32 };

/** Call it after foreign text is escaped, because that would escape these codes too. */
export function paint(text: string, colour: Colour, screen: Screen | undefined): string {
  return screen?.hasColours && text !== '' ? `\u001B[${String(CODES[colour])}m${text}\u001B[0m` : text;
}

interface Printers {
  print(text: string): Promise<void> | void;
  printError(text: string): void;
}

/** Returns printers in which each line of progress replaces the last one, and any other output erases it. */
export function withOneProgressLine(printers: Printers, { columns }: Screen): Printers {
  let isShown = false;
  const erase = () => {
    if (isShown) printers.printError(ERASE_LINE);
    isShown = false;
  };
  return {
    print(text) {
      erase();
      return printers.print(text);
    },
    printError(text) {
      erase();
      // A longer line would wrap, and could not be erased. It may have a command, so it stays whole.
      isShown = text.startsWith(PROGRESS_MARK) && text.length < columns;
      printers.printError(isShown ? text.trimEnd() : text);
    },
  };
}

/**
 * Breaks an error into its sentences, and before a command, so that cause and remedy begin a line each. The
 * terminal wraps what is still too long: a command must stay one line that can be copied.
 */
export function breakUp(line: string, { columns }: Screen): string[] {
  if (line.length <= columns) return [line];
  const [first = '', ...rest] = line.split(
    /(?<=\.) (?=[A-Z])|(?<=:) (?=(?:sudo )?docker |run "|first run ")/,
  );
  return [first, ...rest.map((part) => `  ${part}`)];
}
