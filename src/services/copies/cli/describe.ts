/** What the commands say about a copy. */
import type { Fact } from '../../../cli/output/table.js';
import { few, forShell } from '../../../lib/text.js';
import type { CopyLimits } from '../plan.js';
import type { CopyRecord } from '../record.js';

export const OPEN_NETWORK = 'ALLOWED: it can change what the original uses outside of the project';

export function factsOnPorts({ ports }: CopyRecord): Fact[] {
  return ports.map(({ published, service, target }) => [
    'port',
    `127.0.0.1:${String(published)} -> ${service}:${String(target)}`,
  ]);
}

export function factsOnLimits({ empty, leftOut, readOnly }: CopyLimits): Fact[] {
  return [
    ...leftOut.map(({ service, why }): Fact => ['left out', `${service}, because ${why}`]),
    [
      'read-only',
      readOnly.length > 0 ? `${few(readOnly, 20)}: the present files of the original` : undefined,
    ],
    ['empty', empty.length > 0 ? `${few(empty, 20)}: the copy has none of that data` : undefined],
  ];
}

export function howToUse({ directory, name }: CopyRecord): string[] {
  return [
    `to work in the copy: cd ${forShell(directory)} && docker compose ps`,
    `to remove it: docker openebs project rm ${name}`,
  ];
}
