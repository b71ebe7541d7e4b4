/**
 * Asks the user before a rehearsal or a clone starts containers that only a backup describes. Anybody with
 * the repository's password can forge them.
 */
import { type CommandContext, printLines } from '../../../cli/command.js';
import { requireConsent } from '../../../cli/consent.js';
import { asList, asText } from '../../../lib/json.js';
import { count, plain, splitPair } from '../../../lib/text.js';
import type { PreviewedContainer, ContainersPreview } from '../projects/clone-plan.js';

interface ConsentOptions {
  readonly project: string;
  readonly yes: boolean;
}

/**
 * Shows all that would run, and resolves if it may.
 * @throws Failure if the user declines, or cannot be asked
 */
export async function confirmContainers(
  context: Pick<CommandContext, 'input' | 'printError'>,
  { containers, restored, time }: ContainersPreview,
  { project, yes }: ConsentOptions,
): Promise<void> {
  printLines(context, [
    `These containers of project ${project} come from its backup of ${plain(time)}, and this host does not have them:`,
    ...containers.flatMap((container) => linesOf(container, { hidesValues: yes })),
    ...restored.map(({ name, source }) => `RESTORED/${name} is the backup of ${escaped(source)}`),
  ]);
  await requireConsent(
    context,
    { yes },
    // A long container can scroll another one off the screen.
    {
      question: `Start ${count(containers.length, 'container')} as shown?`,
      outcome: 'nothing was started',
    },
  );
}

/** @param hidesValues those of the environment: with `--yes`, the output often goes to a log */
function linesOf(
  { imageNames, service, spec }: PreviewedContainer,
  { hidesValues }: { readonly hidesValues: boolean },
): string[] {
  const { Env, HostConfig, Image, ...others } = spec;
  const fields = {
    Image,
    'names of the image': imageNames,
    ...others,
    Env: hidesValues ? asList(Env).map((pair) => `${splitPair(asText(pair))[0]}=***`) : Env,
    ...HostConfig,
  };
  const shown = Object.entries(fields).filter(([, value]) => !isUnset(value));
  return [`service ${escaped(service)}`, ...shown.map(([name, value]) => `  ${name}: ${escaped(value)}`)];
}

/** JSON shows where each text ends, and keeps it on one line. */
function escaped(value: unknown): string {
  return plain(JSON.stringify(value));
}

function isUnset(value: unknown): boolean {
  return ['null', 'false', '0', '""', '[]', '{}'].includes(JSON.stringify(value ?? null));
}
