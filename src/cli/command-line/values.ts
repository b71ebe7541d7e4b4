/** The types of the values that options and arguments take. */
import { parseDuration } from '../../lib/duration.js';
import type { AdminClient } from '../../admin/client.js';

/** Finds the values that shell completion offers. */
export type Suggest = (admin: Pick<AdminClient, 'get'>) => Promise<readonly string[]>;

/** Says how a value is shown in the help, parsed and completed. */
export interface ValueType<Value> {
  /** Stands for the value in the help, for example `DURATION`. */
  readonly placeholder: string;
  /** Describes the valid values, after the word "use" in an error message. */
  readonly allowed: string;
  /** Converts what the user has typed. Returns undefined if it is invalid. */
  parse(typed: string): Value | undefined;
  readonly suggest?: Suggest | undefined;
}

/** Accepts any text. */
export function text(placeholder: string, suggest?: Suggest): ValueType<string> {
  return { placeholder, allowed: 'any text', parse: (typed) => typed, suggest };
}

/** Suggests the same values every time. */
export function always(values: readonly string[]): Suggest {
  return () => Promise.resolve(values);
}

/** Accepts only the listed values. */
export function oneOf<const Value extends string | number>(values: readonly Value[]): ValueType<Value> {
  return {
    placeholder: values.join('|'),
    allowed: values.join(' or '),
    parse: (typed) => values.find((value) => String(value) === typed),
    suggest: always(values.map(String)),
  };
}

/** Accepts a whole number of `least` or more. */
export function wholeNumber(least: number): ValueType<number> {
  return {
    placeholder: 'NUMBER',
    allowed: `a whole number of ${String(least)} or more`,
    parse: (typed) => (/^\d{1,9}$/.test(typed) && Number(typed) >= least ? Number(typed) : undefined),
  };
}

/** Accepts a duration such as `90s`, and converts it to milliseconds. */
export const duration: ValueType<number> = {
  placeholder: 'DURATION',
  allowed: 'a number with a unit, such as 90s, 10m or 1h',
  parse: parseDuration,
};

/** Accepts the number of a TCP port. */
export const port: ValueType<number> = {
  placeholder: 'PORT',
  allowed: 'a number from 1 to 65535',
  parse: (typed) => (/^[1-9]\d*$/.test(typed) && Number(typed) <= 65_535 ? Number(typed) : undefined),
};
