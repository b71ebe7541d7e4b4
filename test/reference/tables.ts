/** Generates the parts of docs/ between `<!-- table: NAME -->` and `<!-- /table -->`. */
import { z } from 'zod';
import { usageOf } from '../../src/cli/command-line/help.js';
import { parseConfig, pluginConfigWith } from '../../src/config/config.js';
import { createMetrics, type MetricsSource } from '../../src/registrator/metrics.js';
import type { PolicyDefinition } from '../../src/registrator/policies/policy.js';
import { loadbalancer } from '../../src/registrator/policies/built-in/loadbalancer.js';
import { services } from '../../src/registrator/policies/built-in/services.js';
import { skydns } from '../../src/registrator/policies/built-in/skydns.js';
import { traefik } from '../../src/registrator/policies/built-in/traefik.js';
import { settings as registratorSettings } from '../../src/registrator/standalone/setting-table.js';
import { optionTable } from '../../src/config/volume-options/options.js';
import { commands, extensions } from '../support/commands.js';
import { stub } from '../support/stub.js';
import { VolumeExtensions } from '../../src/volumes/extensions.js';
import { loadPlugins, loadSettings } from '../../src/services/list.js';
import { coreEvents, type EventNames } from '../../src/docker/event-names.js';
import { type Command, longFormOf } from '../../src/cli/command-line/declaration.js';
import { findingCodes } from './codes.js';
import { describeJson } from './json.js';
import { LABELS } from './labels.js';

const plugins = await loadPlugins();

type Row = readonly string[];
export const code = (text: string) =>
  text === '' ? '' : text.includes('`') ? `\`\`${text}\`\`` : `\`${text}\``;

function table(heads: Row, rows: readonly Row[]): string {
  const line = (cells: Row) => `| ${cells.map((cell) => cell.replaceAll('|', String.raw`\|`)).join(' | ')} |`;
  return [line(heads), line(heads.map(() => '---')), ...rows.map(line)].join('\n');
}

function settingsTable(all: Readonly<Record<string, readonly [string, string]>>): string {
  const rows = Object.entries(all).map(([name, [fallback, meaning]]) => [
    code(name),
    code(fallback),
    meaning,
  ]);
  return table(['Setting', 'Default', 'Meaning'], rows);
}

/** The settings that no user should need. docs/settings.md has them. */
const TUNING =
  /^(NODE_ID|ACCESS|MEMBER_GRACE|MAX_VOLUMES|TARGET_ADDRESS|VSM_IDLE|SCHEDULER_FAILURE|REGISTRY_AT_STOP|BACKUP_MAX_HOLD|\w+_TIMEOUT|(EVENTS|STATE_BACKUP)_\w+)$/;

function policyTable<Config>({ config }: PolicyDefinition<Config>): string {
  const schema = z.toJSONSchema(config, { io: 'input' }) as {
    properties: Record<string, { default: string | boolean; description?: string }>;
  };
  const rows = Object.entries(schema.properties).map(([name, option]) => [
    code(name),
    code(String(option.default)),
    option.description ?? '',
  ]);
  return table(['Option', 'Default', 'Meaning'], rows);
}

async function metricsTable(): Promise<string> {
  // Names and help texts do not depend on the values.
  const none = stub<MetricsSource>({
    healthy: true,
    stream: { connected: true, connects: 1, events: 0, duplicates: 0, malformed: 0 },
  });
  const groups = plugins
    .flatMap(({ metrics = [] }) => metrics)
    .map((group) => ({ ...group, read: () => ({}) }));
  const text = await createMetrics(() => none, groups).text();
  const rows = Array.from(
    text.matchAll(/^# HELP (\S+) (.*)\n# TYPE \S+ (\S+)$/gm),
    ([, name, help, kind]) => [code(name ?? ''), kind ?? '', help ?? ''],
  );
  return table(['Metric', 'Kind', 'Meaning'], rows);
}

/** Returns the actions of the plugin's own events, by their type. */
export function eventActions(): Map<string, string[]> {
  const groups: EventNames[] = [coreEvents, ...extensions.map(({ eventNames = {} }) => eventNames)];
  const actions = new Map<string, string[]>();
  for (const [type, more] of groups.flatMap((names) => Object.entries(names)))
    actions.set(type, [...new Set([...(actions.get(type) ?? []), ...more])]);
  return actions;
}

/** Such as `-f/--force`. A required option is in the usage. */
function flagsOf({ options = {} }: Command): string {
  return Object.entries(options)
    .filter(([, { kind }]) => kind !== 'required')
    .map(([field, { short }]) => code(`${short === undefined ? '' : `-${short}/`}${longFormOf(field)}`))
    .join(' ');
}

/** A list, because one longer code would change each line of a table. */
function codeList(): string {
  const problems = findingCodes.flatMap(([name, entry]) => {
    if ('informs' in entry) return [];
    if ('noCommand' in entry) return `- ${code(name)}: ${entry.means} → ${entry.noCommand}`;
    const condition = entry.onlyIf === undefined ? '' : `only if ${entry.onlyIf}: `;
    return `- ${code(name)}: ${entry.means} → ${condition}${code(entry.command)}`;
  });
  const notes = findingCodes.flatMap(([name, entry]) =>
    'informs' in entry ? `${code(name)} (${entry.informs})` : [],
  );
  return `${problems.join('\n')}\n\nThese only inform: ${notes.join(', ')}.`;
}

export async function tables(): Promise<Readonly<Record<string, string>>> {
  const { env } = pluginConfigWith(await loadSettings());
  const settingsOf = (isTuning: boolean) =>
    settingsTable(
      Object.fromEntries(
        env
          .filter(({ name }) => TUNING.test(name) === isTuning)
          .map(({ name, value, description }) => [name, [value, description]]),
      ),
    );
  const json = describeJson(commands);
  return {
    'volume-options': table(
      ['Option', 'Default', 'Meaning', 'Allowed'],
      optionTable(
        parseConfig({}).defaults,
        new VolumeExtensions(plugins.flatMap((one) => one.volumes ?? [])).options,
      ).map(([name, fallback, meaning, allowed]) => [
        code(name),
        fallback,
        meaning,
        allowed === 'see below' ? 'a list for each file system: `-o help` prints it' : allowed,
      ]),
    ),
    settings: settingsOf(false),
    tuning: settingsOf(true),
    'registrator-settings': settingsTable(registratorSettings),
    commands: table(
      ['Command', 'Options', 'What it does'],
      commands.map((command) => [
        code(usageOf(command).replace(' [OPTIONS]', '')),
        flagsOf(command),
        command.summary,
      ]),
    ),
    'policy-services': policyTable(services),
    'policy-traefik': policyTable(traefik),
    'policy-skydns': policyTable(skydns),
    'policy-loadbalancer': policyTable(loadbalancer),
    metrics: await metricsTable(),
    events: table(
      ['Type', 'Actions'],
      Array.from(eventActions(), ([type, actions]) => [code(type), actions.map(code).join(', ')]),
    ),
    labels: table(
      ['Label', 'Meaning'],
      Object.entries(LABELS).map(([name, meaning]) => [code(name), meaning]),
    ),
    codes: codeList(),
    'json-commands': json.commands,
    'json-objects': json.objects,
  };
}
