/**
 * A format is the shape of one kind of stored JSON: a record, a file of a host, or a description in a backup.
 * All stored JSON is read and written through one, and test/formats/ guards each.
 *
 * INVARIANTS
 * - What is written has the version of its format in the field `schema`.
 * - What is read is migrated first (migrations.ts), so callers know only today's shape.
 * - What a newer version of the plugin has written is neither read nor replaced.
 */
import { AppError, hasCode } from '../../errors.js';
import { attempt } from '../attempt.js';
import { asObject, parseJson } from '../json.js';
import { currentSchema, migrate } from './migrations.js';
import { withUnknownFields } from './unknown-fields.js';

/** A schema of zod. Code that runs before the plugin's socket listens has no time to load zod. */
export interface Shape<Value> {
  /** @throws if the value is invalid */
  parse(value: unknown): Value;
}

export class Format<Value extends object> {
  /** Identifies it in migrations.ts and in the tests, so it never changes. */
  readonly name: string;
  readonly shape: Shape<Value>;
  /** The version that this plugin writes. */
  readonly schema: number;

  constructor(name: string, shape: Shape<Value>) {
    this.name = name;
    this.shape = shape;
    this.schema = currentSchema(name);
  }

  encode(value: Readonly<Value>): string {
    return JSON.stringify({ ...value, schema: this.schema });
  }

  /** Like `encode`, for a file that people read too. */
  encodeReadably(value: Readonly<Value>): string {
    return `${JSON.stringify(JSON.parse(this.encode(value)), null, 2)}\n`;
  }

  /**
   * Like `encode`, but keeps the fields of the stored text that this version does not know.
   * @throws as `decodeToReplace`
   */
  encodeOver(stored: string | null, value: Readonly<Value>, subject: string): string {
    const known = this.decodeToReplace(stored, subject);
    const text = this.encode(value);
    if (stored === null || known === null) return text;
    const all = this.#migrated(stored, subject);
    return JSON.stringify(withUnknownFields(JSON.parse(text), { all, known }));
  }

  /**
   * @param subject names the text in errors, such as the path of its file
   * @throws `conflict` if a newer version has written it; the error of the shape if it is damaged
   */
  decode(text: string, subject: string): Value {
    return this.shape.parse(this.#migrated(text, subject));
  }

  /** Returns null if the text is missing, or if `decode` would reject it. */
  decodeOrNull(text: string | null | undefined): Value | null {
    return attempt(() => this.decode(text ?? '', this.name)) ?? null;
  }

  /**
   * For a value that may be replaced next: null if it is missing or damaged.
   * @throws `conflict` if a newer version has written it
   */
  decodeToReplace(text: string | null, subject: string): Value | null {
    try {
      return text === null ? null : this.decode(text, subject);
    } catch (reason) {
      if (hasCode(reason, 'conflict')) throw reason;
      return null;
    }
  }

  #migrated(text: string, subject: string): unknown {
    // The error of `JSON.parse` could quote a password from the text.
    const stored = parseJson(text);
    const { schema: given } = asObject(stored);
    const schema = typeof given === 'number' ? given : 1;
    if (schema <= this.schema) return migrate(this.name, schema, stored);
    throw new AppError(
      'conflict',
      `${subject} was written by a newer version of this plugin (schema ${String(schema)}; the version on ` +
        `this host reads only schema ${String(this.schema)}): upgrade the plugin on this host`,
    );
  }
}
