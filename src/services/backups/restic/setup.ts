/** What is done with a repository before it has a record. */
import { randomBytes } from 'node:crypto';
import type { Ctx } from '../../../context.js';
import type { Jobs } from '../../../dataplane/jobs/jobs.js';
import { parseJson } from '../../../lib/json.js';
import type { RepositoryAccess } from './access.js';
import type { ResticCommands } from './commands.js';
import { repositoryError } from './failures.js';
import { parseLocation } from './location.js';
import { configMessage } from './messages.js';
import { RepositoryError } from './restic.js';

/** Finds and creates repositories. Each call can throw a RepositoryError. */
export interface RepositorySetup {
  /** Opens the repository without writing to it, and returns its ID. */
  identify(ctx: Ctx, repository: RepositoryAccess): Promise<string>;
  /**
   * Creates a repository. restic refuses that where one exists.
   * @param isPasswordRandom it is from `newSecret`, so the repository gets a key that opens faster
   */
  create(ctx: Ctx, repository: RepositoryAccess, isPasswordRandom: boolean): Promise<void>;
  /**
   * Asks an SFTP server for its public keys, and returns them as lines of known_hosts. Undefined for other
   * repositories.
   */
  scanHostKeys(ctx: Ctx, repository: RepositoryAccess): Promise<string | undefined>;
}

const MAX_CONFIG_BYTES = 65_536;
const MAX_HOST_KEYS = 10;
/**
 * To slow down guessing, `restic init` chooses a key derivation that takes it half a second, and each later
 * start of restic pays for that. Nobody guesses 192 random bits. restic has no option for the cost, but
 * chooses a fifth of it if it runs at a fifth of the speed.
 */
const FOR_CHEAP_KEY = { processorPercent: 20 };

export function createSetup(commands: ResticCommands, jobs: Jobs): RepositorySetup {
  return {
    async identify(ctx, repository) {
      const command = { words: ['cat', 'config'], isProbe: true };
      const text = await commands.read(ctx, repository, command, MAX_CONFIG_BYTES);
      const { data } = configMessage.safeParse(parseJson(text));
      if (data) return data.id;
      throw repositoryError(commands.attemptOn(repository), 'damaged', 'its configuration has no ID');
    },
    async create(ctx, repository, isPasswordRandom) {
      const command = { words: ['init'], writes: true, avoidsCache: true };
      try {
        await commands.run(ctx, repository, { ...command, ...(isPasswordRandom && FOR_CHEAP_KEY) });
      } catch (reason) {
        if (!isPasswordRandom || reason instanceof RepositoryError || ctx.signal.aborted) throw reason;
        // With cgroup v2, the engine cannot start such a job on a kernel without quotas.
        await commands.run(ctx, repository, command);
      }
    },
    async scanHostKeys(ctx, repository) {
      const location = parseLocation(repository.url);
      if (location.kind !== 'sftp') return undefined;
      const keys: string[] = [];
      const { errors } = await jobs.run(ctx, {
        name: `host-keys-${randomBytes(6).toString('hex')}`,
        command: ['ssh-keyscan', '-q', '-T', '20', '-p', location.port, location.host],
        hasNetwork: true,
        onLine: (line) => keys.push(`${line}\n`),
      });
      if (keys.length > 0) return keys.slice(0, MAX_HOST_KEYS).join('');
      const detail = errors.at(-1) ?? `no SSH server answers at ${location.host}, port ${location.port}`;
      throw repositoryError(commands.attemptOn(repository), 'unreachable', detail);
    },
  };
}
