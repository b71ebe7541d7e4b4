/**
 * Decides which remedies get a button. Anybody with the page's secret can press one, so this is a list of
 * what is allowed: nothing in it deletes data, ends a protection, trusts a path or shows a key.
 */
import { createHash } from 'node:crypto';
import type { Finding } from '../../lib/finding.js';
import type { Remedy } from '../../lib/remedy.js';
import type { RemedyKind, ServiceActions } from '../command.js';

/** A remedy that has a button. */
export interface OfferedRemedy {
  /** Changes with the problem, and with each word of the remedy. */
  readonly id: string;
  readonly finding: Finding;
  readonly remedy: Remedy;
  readonly kind: RemedyKind;
}

const CORE_KINDS: readonly RemedyKind[] = [
  { label: 'Start container', command: 'start', plan: 'This starts the container.' },
  { label: 'Restart container', command: 'restart', plan: 'This stops the container, and starts it again.' },
  { label: 'Stop container', command: 'stop', plan: 'This stops the container until you start it again.' },
  {
    label: 'Resize',
    command: 'openebs volume resize',
    plan: 'This makes the volume larger. It cannot shrink again.',
  },
  {
    label: 'Let it grow',
    command: 'openebs volume update',
    options: ['-o autogrow=disk'],
    plan: 'The volume then grows by itself when it is nearly full. It cannot shrink again.',
  },
  {
    label: 'Resize pool',
    command: 'openebs pool resize',
    plan: 'This makes the pool larger. It cannot shrink again.',
  },
  {
    label: 'End the drain',
    command: 'openebs host drain --undo',
    plan: 'The host then gets new volumes again.',
  },
  { label: 'Restore', command: 'openebs volume restore', plan: 'This takes the volume out of the trash.' },
  { label: 'Send a test', command: 'openebs notify test', plan: 'This sends a test notification.' },
];

/** @param self the name of this host */
export function offeredRemedies(
  finding: Finding,
  services: readonly ServiceActions[],
  self: string,
): OfferedRemedy[] {
  const kinds = [...CORE_KINDS, ...services.flatMap(({ remedyKinds = [] }) => remedyKinds)];
  return finding.remedies.flatMap((remedy) => {
    const { command, host = self } = remedy;
    const kind = kinds.find((one) => allows(one, command) && (host === self || one.requireHost));
    if (!kind) return [];
    const id = createHash('sha256').update(JSON.stringify([finding.code, finding.key, host, command]));
    return { id: id.digest('hex'), finding, remedy, kind };
  });
}

function allows({ command, options = [] }: RemedyKind, words: readonly string[]): boolean {
  const name = ['docker', ...command.split(' ')];
  const rest = words.slice(name.length);
  const given = rest.map((word, index) => (word === '-o' ? `-o ${rest[index + 1] ?? ''}` : word));
  return (
    name.every((word, index) => words[index] === word) &&
    given.every((word) => !word.startsWith('-') || options.includes(word))
  );
}
