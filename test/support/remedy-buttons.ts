import { offeredRemedies } from '../../src/cli/dashboard/remedy-buttons.js';
import { wrong } from '../../src/lib/finding.js';
import { extensions } from './commands.js';

/** Returns the buttons that the dashboard of web1 offers for a remedy with these words after `docker`. */
export function labelsOf(line: string, host?: string): string[] {
  const remedy = { command: ['docker', ...line.split(' ')], ...(host !== undefined && { host }) };
  const finding = wrong('volume-full', 'volume db', 'is full', remedy);
  return offeredRemedies(finding, extensions, 'web1').map(({ kind }) => kind.label);
}
