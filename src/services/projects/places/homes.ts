/** A home has keys, mail and browser profiles, which must not leave the host unless root says so. */
import path from 'node:path';
import { hasEntry } from '../../../dataplane/user-files/set-aside.js';

export const USUAL_HOME = /^\/(root|(var\/)?home(\/[^/]+)?|var\/roothome)$/;
/** A home can be anywhere, and the host's /etc/passwd lacks the users of a directory service. */
const SIGNS = ['.ssh', '.gnupg', '.aws', '.bash_history', '.zsh_history'];

/**
 * Returns why a directory counts as a home; null if it does not.
 * @param opened that directory, as a path in this process
 */
export async function whyHome(realPath: string, opened: string): Promise<string | null> {
  if (USUAL_HOME.test(realPath)) return 'it is a home directory';
  for (const name of SIGNS)
    if (await hasEntry(path.join(opened, name))) return `it has ${name}, like a home directory`;
  return null;
}
