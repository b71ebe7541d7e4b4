/** Avoids repeating a calculation whose input rarely changes. */

/**
 * Returns a function that calls `calculate` only if its input differs from the last one, by `===`. So
 * `calculate` must depend on nothing else, and callers must change neither input nor result.
 */
export function reusingLast<Input, Result>(calculate: (input: Input) => Result): (input: Input) => Result {
  let last: { readonly input: Input; readonly result: Result } | null = null;
  return (input) => {
    if (last === null || last.input !== input) last = { input, result: calculate(input) };
    return last.result;
  };
}
