/**
 * Result of the function, or undefined if it throws: for errors that do not matter, such as that of a missing
 * file.
 */
export function attempt<T>(act: () => T): T | undefined {
  try {
    return act();
  } catch {
    return undefined;
  }
}
