/** The file with the secret of a dashboard whose link must outlast a restart. */
import { constants, open, writeFile } from 'node:fs/promises';
import { newSecret } from '../../lib/secrets.js';
import { exitCodes, Failure } from '../command.js';

/** The characters that need no escape in a link or a header. */
const SECRET = /^[\w+/=.-]{32,256}$/;
/** Rejects a repeated word. Almost each random text of 32 hexadecimal digits has as many. */
const MIN_DIFFERENT_CHARACTERS = 10;

/**
 * Returns the secret in the file. Creates the file if it is missing.
 * @throws Failure if the secret is weak, or if another user could know it
 */
export async function readSecretFile(file: string): Promise<string> {
  const { mode, text, uid } = await createAndRead(file).catch((cause: unknown) => {
    throw new Failure(exitCodes.failed, `cannot use the secret file: ${(cause as Error).message}`, { cause });
  });
  const reject = (problem: string) =>
    new Failure(exitCodes.failed, `${problem}: delete the file, and the dashboard creates a new one`);
  if (uid !== process.getuid?.() || (mode & 0o077) !== 0)
    throw reject(`other users have access to the secret in ${file}`);
  const secret = text.trim();
  if (!SECRET.test(secret) || new Set(secret).size < MIN_DIFFERENT_CHARACTERS)
    throw reject(`the secret in ${file} must have 32 to 256 random letters and digits`);
  return secret;
}

async function createAndRead(file: string): Promise<{ mode: number; uid: number; text: string }> {
  await writeFile(file, `${newSecret()}\n`, { flag: 'wx', mode: 0o600, flush: true }).catch(
    (reason: unknown) => {
      if ((reason as NodeJS.ErrnoException).code !== 'EEXIST') throw reason;
    },
  );
  // One handle, so that nobody can replace the file between the check and the read.
  const handle = await open(file, constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK);
  try {
    const stats = await handle.stat();
    if (!stats.isFile()) throw new Failure(exitCodes.failed, `${file} is not a regular file`);
    return { mode: stats.mode, uid: stats.uid, text: await handle.readFile('utf8') };
  } finally {
    await handle.close();
  }
}
