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

export const code = (text: string) =>
  text === '' ? '' : text.includes('`') ? `\`\`${text}\`\`` : `\`${text}\``;

/**
 * An item of a list. names.ts reads the names at its start. Lists replace tables, because one longer cell
 * would change each line of a table.
 */
function item(names: string | readonly string[], meaning: string, fallback = ''): string {
  const head = [names].flat().map(code).join(', ');
  return `- ${head}${fallback === '' ? '' : ` (${code(fallback)})`}: ${meaning}`;
}

/** The settings of the stand-alone registrator that the plugin has too, with the same meaning and default. */
const SHARED = /^(LOG_LEVEL|CONSUL_TAKE_OVER|ETCD_USER|(ETCD|CONSUL)_\w+_FILE)$/;

function registratorSettingList(): string {
  const all = Object.entries<readonly [string, string]>(registratorSettings);
  const shared = all.map(([name]) => name).filter((name) => SHARED.test(name));
  return [
    ...all.flatMap(([name, [fallback, meaning]]) => (SHARED.test(name) ? [] : item(name, meaning, fallback))),
    item(shared, 'As for the plugin, but the files are in the container'),
  ].join('\n');
}

/** The settings that no user should need. docs/settings.md has them. */
const TUNING =
  /^(NODE_ID|ACCESS|MEMBER_GRACE|MAX_VOLUMES|TARGET_ADDRESS|VSM_IDLE|SCHEDULER_FAILURE|REGISTRY_AT_STOP|BACKUP_MAX_HOLD|\w+_TIMEOUT|(EVENTS|STATE_BACKUP)_\w+)$/;

/** The page says this once for all settings that name a file. */
const FILE_RULE = ': a path on the host below /var/lib';

function optionsOf<Config>({ config }: PolicyDefinition<Config>) {
  const schema = z.toJSONSchema(config, { io: 'input' }) as {
    properties: Record<string, { default: string | boolean; description?: string }>;
  };
  return Object.entries(schema.properties).map(([name, option]) => ({
    name,
    line: item(name, option.description ?? '', String(option.default)),
  }));
}

/** The page begins with the policy services, so the others only name the options that they share with it. */
function policyList<Config>(policy: PolicyDefinition<Config>, described = optionsOf(services)): string {
  const known = new Set(described.map(({ line }) => line));
  const options = optionsOf(policy);
  const shared = options.filter(({ line }) => known.has(line)).map(({ name }) => name);
  return [
    ...options.map(({ line }) => line).filter((line) => !known.has(line)),
    ...(shared.length === 0 ? [] : [item(shared, 'as for `services`')]),
  ].join('\n');
}

/** Metrics for the diagnosis of the plugin itself, by subject. The page only names them. */
const INTERNALS: Readonly<Record<string, RegExp>> = {
  'The process of the plugin.': /^(process|nodejs|openebs_event_loop)_/,
  'How the plugin follows Docker.': /^openebs_(event_(stream|lag|dropouts)|objects)/,
  'How it stores events.': /^openebs_journal_/,
  'The registrator and its policies.': /^openebs_(policy|registrat)/,
};

async function metricList(): Promise<string> {
  // Names and help texts do not depend on the values.
  const none = stub<MetricsSource>({
    healthy: true,
    stream: { connected: true, connects: 1, events: 0, duplicates: 0, malformed: 0 },
  });
  const groups = plugins
    .flatMap(({ metrics = [] }) => metrics)
    .map((group) => ({ ...group, read: () => ({}) }));
  const text = await createMetrics(() => none, groups).text();
  const metrics = Array.from(text.matchAll(/^# HELP (\S+) (.*)$/gm), ([, name = '', help = '']) => ({
    name,
    help,
    subject: Object.keys(INTERNALS).find((subject) => INTERNALS[subject]?.test(name)),
  }));
  const namesOf = (subject: string) =>
    metrics.filter((one) => one.subject === subject).map(({ name }) => name);
  return [
    ...metrics.filter(({ subject }) => subject === undefined).map(({ name, help }) => item(name, help)),
    ...Object.keys(INTERNALS).map((subject) => item(namesOf(subject), subject)),
  ].join('\n');
}

/** Returns the actions of the plugin's own events, by their type. */
export function eventActions(): Map<string, string[]> {
  const groups: EventNames[] = [coreEvents, ...extensions.map(({ eventNames = {} }) => eventNames)];
  const actions = new Map<string, string[]>();
  for (const [type, more] of groups.flatMap((names) => Object.entries(names)))
    actions.set(type, [...new Set([...(actions.get(type) ?? []), ...more])]);
  return actions;
}

/** A required option is in the usage. The page says once that each `ls` has `--filter` and `--quiet`. */
function commandItem(command: Command): string {
  const flags = Object.entries(command.options ?? {})
    .filter(([, { kind }]) => kind !== 'required')
    .filter(([field]) => !(command.name.endsWith(' ls') && ['filter', 'quiet'].includes(field)))
    .map(([field, { short }]) => code(`${short === undefined ? '' : `-${short}/`}${longFormOf(field)}`));
  return item(usageOf(command).replace(' [OPTIONS]', ''), [`${command.summary}.`, ...flags].join(' '));
}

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

function volumeOptionList(): string {
  const ofServices = new VolumeExtensions(plugins.flatMap((one) => one.volumes ?? [])).options;
  const options = optionTable(parseConfig({}).defaults, ofServices);
  return options
    .map(([name, fallback, meaning, allowed]) => {
      const values = allowed === 'see below' ? 'see `-o help`' : allowed;
      return item(name, `${meaning}. Allowed: ${values}`, fallback);
    })
    .join('\n');
}

export async function tables(): Promise<Readonly<Record<string, string>>> {
  const { env } = pluginConfigWith(await loadSettings());
  const settingsOf = (isTuning: boolean) =>
    env
      .filter(({ name }) => TUNING.test(name) === isTuning)
      .map(({ name, value, description }) =>
        item(name, name.endsWith('_FILE') ? description.replace(FILE_RULE, '') : description, value),
      )
      .join('\n');
  const json = describeJson(commands);
  return {
    'volume-options': volumeOptionList(),
    settings: settingsOf(false),
    tuning: settingsOf(true),
    'registrator-settings': registratorSettingList(),
    commands: commands.map(commandItem).join('\n'),
    'policy-services': policyList(services, []),
    'policy-traefik': policyList(traefik),
    'policy-skydns': policyList(skydns),
    'policy-loadbalancer': policyList(loadbalancer),
    metrics: await metricList(),
    events: Array.from(eventActions(), ([type, actions]) => item(type, actions.map(code).join(', '))).join(
      '\n',
    ),
    labels: Object.entries(LABELS)
      .map(([name, meaning]) => item(name, meaning))
      .join('\n'),
    codes: codeList(),
    'json-commands': json.commands,
    'json-objects': json.objects,
  };
}
