/**
 * The names on which scripts rely, as lines of released-names.txt: `KIND NAME`, or for a part of a command
 * `KIND COMMAND: PART`.
 */
import { readFileSync } from 'node:fs';
import {
  type Command,
  commonOptions,
  longFormOf,
  type OptionTable,
} from '../../src/cli/command-line/declaration.js';
import { commands } from '../support/commands.js';
import { findingCodes } from './codes.js';
import { formsOf, kindOf, pathsOf } from './json.js';
import { eventActions, tables } from './tables.js';

/** The lists whose items begin with names, with the kind of these. */
const KINDS: Readonly<Record<string, string>> = {
  settings: 'setting',
  tuning: 'setting',
  'registrator-settings': 'registrator-setting',
  'volume-options': 'option',
  labels: 'label',
  metrics: 'metric',
};

export async function presentNames(): Promise<string[]> {
  const ofTables = Object.entries(await tables()).flatMap(([table, text]) => {
    const kind = table.startsWith('policy-')
      ? `policy-option ${table.slice('policy-'.length)}:`
      : KINDS[table];
    const names = text.match(/(?<=^- (?:`[^`]+`, )*`)[^`]+/gm) ?? [];
    return kind === undefined ? [] : names.map((name) => `${kind} ${name}`);
  });
  const rules = readFileSync('docs/examples/prometheus-alerts.yml', 'utf8');
  return [
    ...ofTables,
    ...findingCodes.map(([code]) => `code ${code}`),
    ...Array.from(rules.matchAll(/- alert: (\w+)/g), ([, name]) => `alert ${name!}`),
    ...Array.from(eventActions(), ([type, actions]) => actions.map((one) => `event ${type}: ${one}`)).flat(),
    ...flagsOf(commonOptions).map((flag) => `flag ${flag}`),
    ...commands.flatMap(namesOfCommand),
  ];
}

function namesOfCommand(command: Command): string[] {
  const { aliases = [], name, options = {}, projectAlias = [] } = command;
  return [
    ...[name, aliases, projectAlias].flat().map((one) => `command ${one}`),
    ...flagsOf(options).map((flag) => `flag ${name}: ${flag}`),
    ...formsOf(command).flatMap(({ shape, words }) =>
      [`json:${kindOf(shape)}`, ...pathsOf(shape)].map((path) => `json ${words}: ${path}`),
    ),
  ];
}

function flagsOf(options: OptionTable): string[] {
  return Object.entries(options).flatMap(([field, { short }]) => [
    longFormOf(field),
    ...(short === undefined ? [] : [`-${short}`]),
  ]);
}

/**
 * Returns the released names that are gone without an upgrade step. A step is an item of a list in the
 * changelog. It must strike the name out, as in ~~`--force`~~, and name its command. If it strikes out a
 * command or a field, that includes their parts.
 */
export function goneWithoutStep(
  released: readonly string[],
  present: readonly string[],
  changelog: string,
): string[] {
  const steps = changelog.replaceAll(/\n {2,}/g, ' ').match(/^- .*/gm) ?? [];
  const existing = new Set(present);
  return released.filter((name) => !existing.has(name) && !steps.some((step) => isStepFor(step, name)));
}

function isStepFor(step: string, line: string): boolean {
  const [, kind, subject = '', part] = /^(\S+) (.*?)(?:: (.*))?$/.exec(line) ?? [];
  const struck = Array.from(step.matchAll(/~~`([^`]+)`~~/g), ([, name = '']) => name);
  const [command = ''] = subject.split(' --');
  if (struck.includes(subject) || struck.includes(command)) return true;
  if (part === undefined || !new RegExp(`\`(sudo )?(docker openebs )?${command}[\` ]`).test(step))
    return false;
  const names = kind === 'json' ? part.replace(/:.*/, '').split(/[.=]/) : [part];
  return names.some((name) => struck.includes(name));
}
