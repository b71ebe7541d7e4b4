/**
 * Converts records to values of shared state, and back. Each value gets a new `nonce`: if the answer to a
 * write is lost, the writer can still recognize its own value.
 */
import { randomUUID } from 'node:crypto';
import { z } from 'zod';
import { AppError, hasCode } from '../../errors.js';

interface StoredRecord {
  readonly key: string;
  readonly value: string;
}

/** Encodes and decodes the records of one kind. */
export interface Codec<T> {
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

type Shape<Fields extends z.ZodRawShape> = z.ZodObject<{ schema: z.ZodLiteral<1> } & Fields, z.core.$loose>;

/**
 * Creates the codec for one kind of record from the shapes of its fields.
 * @param kind names the record in errors
 */
export function codec<Fields extends z.ZodRawShape>(
  kind: string,
  fields: Fields,
): Codec<z.infer<Shape<Fields>>> {
  const shape: Shape<Fields> = z.looseObject({ schema: z.literal(1), ...fields });
  const decode = (key: string, value: string) => {
    const json = parse(value);
    const { schema } = (json ?? {}) as { readonly schema?: unknown };
    if (typeof schema === 'number' && schema > 1)
      throw new AppError(
        'conflict',
        `the ${kind} record at ${key} was written by a newer version of this plugin (schema ` +
          `${String(schema)}; the version on this host reads only schema 1): upgrade the plugin on this host`,
      );
    const parsed = shape.safeParse(json);
    if (parsed.success) return parsed.data;
    throw new AppError(
      'internal',
      `the ${kind} record at ${key} is damaged: ${z.prettifyError(parsed.error)}`,
    );
  };
  const decodeOrNull = ({ key, value }: StoredRecord) => {
    try {
      return decode(key, value);
    } catch {
      return null;
    }
  };
  return {
    shape,
    encode: (record) => JSON.stringify({ ...record, nonce: randomUUID() }),
    decode,
    decodeOrNull,
    decodeAll: (stored) => stored.map(decodeOrNull).filter((record) => record !== null),
    decodeToReplace(stored) {
      try {
        return stored && decode(stored.key, stored.value);
      } catch (reason) {
        if (hasCode(reason, 'conflict')) throw reason;
        return null;
      }
    },
  };
}

/** The text itself if it is not JSON, which no record accepts. */
function parse(value: string): unknown {
  try {
    return JSON.parse(value);
  } catch {
    return value;
  }
}
