/** Removes the plugin's own passwords and keys from the answers of the admin socket. */

/** The fields in which records have them. */
export const SECRET_FIELDS: ReadonlySet<string> = new Set([
  'adminSecret',
  'chapSecret',
  'credentials',
  'monitorSecret',
  'password',
  'privateKey',
  'secret',
  'secretSum',
  'secretUrl',
]);

/** Copies a JSON value, and replaces these fields at any depth. */
export function redact<Value>(value: Value): Value;
export function redact(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(redact<unknown>);
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(
    Object.entries(value).map(([name, inner]) => [
      name,
      SECRET_FIELDS.has(name) ? '[redacted]' : redact(inner),
    ]),
  );
}

/**
 * Parses the text of a record and removes secrets. Hides text that is not JSON, because it may contain
 * secrets.
 */
export function redactText(text: string): unknown {
  try {
    return redact<unknown>(JSON.parse(text));
  } catch {
    return '[not JSON]';
  }
}
