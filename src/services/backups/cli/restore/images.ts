/**
 * Gets the images that a restored project ran. Tags such as `latest` or `18` move, so `up` alone could start
 * another version on its data, even the one that a rollback has undone.
 *
 * INVARIANTS
 * - A name that this host has keeps its image, because other projects may use it.
 */
import { type CommandContext, printProgress } from '../../../../cli/command.js';
import { dockerImage } from '../../../../cli/images.js';
import { plain } from '../../../../lib/text.js';
import type { PublishedImage } from '../../restore/images.js';

/**
 * Returns a note for each image in whose place `up` may start another one.
 * @param mayPull false if the user wants to read the backup before trusting it
 */
export async function pullImages(
  context: Pick<CommandContext, 'engine' | 'isOnScreen' | 'printError'>,
  images: readonly PublishedImage[],
  mayPull: boolean,
): Promise<string[]> {
  const pull = async ({ digest, reference }: PublishedImage) => {
    printProgress(context, `pulling ${reference} as it was at the backup`);
    const pulled = await dockerImage(context, 'pull', '--quiet', digest);
    return pulled.isOk ? dockerImage(context, 'tag', digest, reference) : pulled;
  };
  const warningOf = async (image: PublishedImage) => {
    const { digest, id, reference } = image;
    const present = await dockerImage(context, 'inspect', '--format={{.Id}} {{.RepoDigests}}', reference);
    if (present.isOk) {
      // The ID of one image differs between Docker's two image stores.
      const isSame = present.output.startsWith(`${id} `) || present.output.includes(digest);
      return isSame ? null : `${reference} is another image on this host than at the backup`;
    }
    if (!mayPull) return `${reference} may be another image now than at the backup`;
    const { isOk, lastLines } = await pull(image);
    return isOk
      ? null
      : `cannot pull ${reference} as it was at the backup (${plain(lastLines.at(-1) ?? '')})`;
  };
  const notes: string[] = [];
  for (const image of images) {
    const { digest, reference } = image;
    const warning = await warningOf(image);
    if (warning !== null)
      notes.push(
        `${warning}. To run that version: docker pull ${digest} && docker tag ${digest} ${reference}`,
      );
  }
  return notes;
}
