/** Tells a user who is not root how to run a command. */
import { withoutPassword } from '../lib/secrets.js';
import { forShell } from '../lib/text.js';
import { NoPermission } from './command.js';

/**
 * Returns the command line with sudo. Join tokens and passwords are hidden, because messages end up in logs.
 * @param args the words after `docker openebs`
 */
export function withSudo(args: readonly string[]): string {
  const words = args.map((word) => (word.includes('openebs-join-') ? 'TOKEN' : withoutPassword(word)));
  // These characters are common in arguments, and a shell gives them no meaning there.
  const typed = words.map((word) => (/^[\w./=:,@+-]+$/.test(word) ? word : forShell(word)));
  return ['sudo docker openebs', ...typed].join(' ');
}

/** Returns the failure of a command that only root can run. `sudoLine` comes from `withSudo`. */
export function needsRoot(cause: string, sudoLine: string): NoPermission {
  return new NoPermission([`${cause}. Run:`, `  ${sudoLine}`]);
}

/**
 * Returns the failure for a user who lacks access to Docker's socket, if the command needs only that access.
 */
export function needsGroup(socket: string, sudoLine: string): NoPermission {
  return needsRoot(
    `no permission to open ${socket}: join the group docker ("sudo usermod -aG docker $USER", then log in again), or use sudo`,
    sudoLine,
  );
}
