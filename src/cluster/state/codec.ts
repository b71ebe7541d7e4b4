/**
 * Converts records to values of shared state, and back. Each value gets a new `nonce`: if the answer to a
 * write is lost, the writer can still recognize its own value.
 */
import { randomUUID } from 'node:crypto';
import { z } from 'zod';
import { AppError } from '../../errors.js';
import { Format } from '../../lib/formats/format.js';

interface StoredRecord {
  readonly key: string;
  readonly value: string;
}

/** Encodes and decodes the records of one kind. */
export interface Codec<T> {
  readonly format: Format<object>;
  /** Describes the fields. */
  readonly shape: z.ZodType;
  encode(record: T): string;
  /** @throws AppError `internal` for a damaged value, `conflict` for one written by a newer version. */
  decode(key: string, value: string): T;
  /** Decodes a record, or returns null if `decode` would reject it. */
  decodeOrNull(stored: StoredRecord): T | null;
  /** Skips records that `decode` would reject. */
  decodeAll(stored: readonly StoredRecord[]): T[];
  /**
   * For a record that is about to be replaced: null if it is damaged.
   * @throws AppError `conflict` as `decode`
   */
  decodeToReplace(stored: StoredRecord | null): T | null;
}

/** The prefix of some keys -> the format of their values. */
export type FormatsByPrefix = Readonly<Record<string, Format<object>>>;

type Shape<Fields extends z.ZodRawShape> = z.ZodObject<{ schema: z.ZodNumber } & Fields, z.core.$loose>;

/**
 * Creates the codec for one kind of record from the shapes of its fields.
 * @param kind names the record in errors, and its format
 */
export function codec<Fields extends z.ZodRawShape>(
  kind: string,
  fields: Fields,
): Codec<z.infer<Shape<Fields>>> {
  const shape: Shape<Fields> = z.looseObject({ schema: z.number().positive(), ...fields });
  const format = new Format(kind, shape);
  const subjectOf = (key: string) => `the ${kind} record at ${key}`;
  const decodeOrNull = ({ value }: StoredRecord) => format.decodeOrNull(value);
  return {
    format,
    shape,
    encode: (record) => format.encode({ ...record, nonce: randomUUID() }),
    decode(key, value) {
      try {
        return format.decode(value, subjectOf(key));
      } catch (reason) {
        if (!(reason instanceof z.ZodError)) throw reason;
        throw new AppError('internal', `${subjectOf(key)} is damaged: ${z.prettifyError(reason)}`);
      }
    },
    decodeOrNull,
    decodeAll: (stored) => stored.map(decodeOrNull).filter((record) => record !== null),
    decodeToReplace: (stored) => stored && format.decodeToReplace(stored.value, subjectOf(stored.key)),
  };
}
