/** Removes secrets from the answers of the admin socket. */
import { isSecretName } from '../lib/secrets.js';

/**
 * Copies a JSON value and replaces secrets at any depth. The name of a field decides whether it is a secret.
 */
export function redact<Value>(value: Value): Value;
export function redact(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(redact<unknown>);
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(
    Object.entries(value).map(([name, inner]) => [name, isSecretName(name) ? '[redacted]' : redact(inner)]),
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
