/** The names of projects. */
import { AppError } from '../../../errors.js';
import { quote } from '../../../lib/text.js';

/** True for a name that Compose allows, and that fits into a path and a tag. */
export function isProjectName(name: string): boolean {
  return /^[a-z0-9][a-z0-9_-]{0,99}$/.test(name);
}

/**
 * Checks the name of a project, and returns it.
 * @throws `invalid_argument`
 */
export function parseProjectName(name: string): string {
  if (isProjectName(name)) return name;
  throw new AppError(
    'invalid_argument',
    `invalid project name ${quote(name)}: use the name that "docker compose ls" shows, with at most 100 characters`,
  );
}
