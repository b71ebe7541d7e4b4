/** Declares the commands that show what happens and what is wrong. */
import {
  type Command,
  flag,
  optional,
  repeated,
  withDefault,
  withOptions,
  withoutOptions,
} from '../command-line/declaration.js';
import { always, text, wholeNumber } from '../command-line/values.js';
import { idleTime, listenAddress, publicUrl } from '../dashboard/options.js';
import { hostName } from './shared.js';
import { statusJson } from '../json/status.js';
import { lines, none } from '../json/shape.js';
import { diagnosisJson, eventJson, logLineJson } from '../json/maintenance.js';
import { coreEvents } from '../../docker/event-names.js';

const DOCKER_EVENT_TYPES = ['container', 'image', 'plugin', 'volume', 'network', 'daemon'];

/**
 * The commands that users need when something does not work.
 * @param eventTypes those of the services
 */
export function healthCommands(eventTypes: readonly string[]): readonly Command[] {
  return [...reportCommands, eventsCommand(eventTypes)];
}

const reportCommands: readonly Command[] = [
  withOptions({
    name: 'status',
    aliases: ['cluster status'],
    summary: 'Show what is down or at risk, and how to fix it',
    commonRank: 1,
    examples: ['status'],
    details:
      'Shows the cluster as this host sees it, with the volume problems that other hosts report. The exit\n' +
      'code is 0 if there are no problems, and 1 if there are some.',
    options: {
      verbose: flag('Also show the consequences of each problem, and the parts of the plugin', 'v'),
    },
    isReadOnly: true,
    json: statusJson,
    load: async () => (await import('../status/cluster-status.js')).showStatus,
  }),
  withOptions({
    name: 'dashboard',
    summary: 'Print a link to a web page that shows the cluster',
    commonRank: 2,
    examples: ['dashboard', 'dashboard --service --url https://openebs.example.com'],
    details:
      'Serves the page until you press Ctrl-C, or nobody looks at it any more. The link contains a secret: whoever has it and\n' +
      'reaches the port can see the cluster, use its buttons, which can roll a project back, and read the files in backups.',
    options: {
      listen: optional(listenAddress, 'Listen here instead of on a random port of 127.0.0.1'),
      url: optional(publicUrl, 'The address at which your proxy serves the page'),
      secretFile: optional(
        text('FILE'),
        'Keep the secret in this file, and create the file if it is missing',
      ),
      idle: withDefault(idleTime, 'End when no browser has shown the page for this long, or "never"', '15m'),
      service: flag('Let systemd keep it running, by default on 127.0.0.1:876'),
    },
    json: none,
    load: async () => (await import('../dashboard/command.js')).runDashboard,
  }),
  withoutOptions({
    name: 'doctor',
    summary: 'Check whether this host can run volumes, and show how to fix problems',
    examples: ['doctor'],
    details:
      'Works without the plugin and etcd. Writes one temporary file to measure the disk and changes nothing else. The exit\n' +
      'code is 1 if a check fails. Without root, it skips the checks that need root.',
    isReadOnly: true,
    json: diagnosisJson,
    load: async () => (await import('../doctor/doctor.js')).runDoctor,
  }),
  withOptions({
    name: 'logs',
    summary: 'Show the logs of containers on all hosts, in the order of time',
    examples: ['logs --follow --project shop'],
    details:
      'Without NAME, shows all containers except those of the plugin. With --follow, also those that start later. Needs the setting\n' +
      'CLUSTER_API=on. The order is as exact as the clocks of the hosts.',
    arguments: [{ type: text('NAME'), isOptional: true, isRepeated: true }],
    options: {
      follow: flag('Wait for new lines', 'f'),
      since: optional(text('TIME'), 'Only show lines since this time, such as 2026-01-02T03:04:05Z or 10m'),
      tail: optional(wholeNumber(0), 'Show at most the newest NUMBER lines of each container', 'n'),
      timestamps: flag('Show the time of each line', 't'),
      project: repeated(text('PROJECT'), 'Only show containers of this Compose project', 'p'),
      label: repeated(text('KEY=VALUE'), 'Only show containers with this label'),
      host: repeated(hostName, 'Only show containers of this host'),
    },
    json: lines(logLineJson),
    load: async () => (await import('../logs.js')).showLogs,
  }),
];

function eventsCommand(eventTypes: readonly string[]): Command {
  return withOptions({
    name: 'events',
    summary: 'Show past Docker events of all hosts',
    examples: ['events --since 1h --type volume'],
    details:
      'The newest event is last. TIME is a date such as 2026-01-02T03:04:05Z, seconds since 1970, or an age such as 10m or\n' +
      '1h30m. With --format json each line is one event.',
    options: {
      since: optional(text('TIME'), 'Only display events since this time'),
      until: optional(text('TIME'), 'Only display events until this time'),
      type: repeated(
        text(
          'TYPE',
          always([...new Set([...DOCKER_EVENT_TYPES, ...eventTypes, ...Object.keys(coreEvents)])]),
        ),
        'Only display this type, such as container, volume, snapshot, project, pool or journal (lost events)',
      ),
      action: repeated(text('ACTION'), 'Only display this action, such as start, die or mount'),
      actor: optional(
        text('OBJECT'),
        'Only display events of the container, volume or other object with this ID or name',
      ),
      host: optional(hostName, 'Only display events of this host'),
      limit: optional(
        text('NUMBER'),
        'Show at most the newest NUMBER events (default 1000, maximum 10000)',
        'n',
      ),
    },
    isReadOnly: true,
    json: lines(eventJson),
    load: async () => (await import('../events.js')).showEvents,
  });
}
