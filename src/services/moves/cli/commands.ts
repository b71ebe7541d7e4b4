import { type Command, flag, optional, withOptions } from '../../../cli/command-line/declaration.js';
import { text } from '../../../cli/command-line/values.js';
import { undoDrain } from '../../../cli/commands/hosts.js';
import { hostName, planOptions, volumeName } from '../../../cli/commands/shared.js';
import { drainJson, moveJson } from './json.js';

export const volumeMove: Command = withOptions({
  name: 'volume move',
  summary: 'Move the data of a volume to another host or pool',
  examples: ['volume move db web2 --restart'],
  details:
    'Works on any host, and takes the snapshots along. Without HOST and --pool, the scheduler chooses a host. While containers\n' +
    'use the volume, the command names them and changes nothing. With --restart they run during a first pass, and stop only\n' +
    'for the changes since then. They stay on their host. Into a Ceph pool, name no HOST. Out of it, the default is the host\n' +
    'that uses the volume, or else this one.',
  arguments: [{ type: volumeName }, { type: hostName, isOptional: true }],
  options: {
    pool: optional(
      text('POOL'),
      'The new pool, if it has another name. Creates the pool "instant" if needed',
    ),
    restart: flag('Stop the containers that use the volume, and start them again afterwards'),
    ...planOptions,
  },
  json: moveJson,
  load: async () => (await import('./move.js')).moveVolume,
});

/** Adds `--move` and `--restart` to the command of the core. */
export const nodeDrain: Command = withOptions({
  name: 'host drain',
  summary: 'Stop placing volumes and etcd members on a host, or also empty it',
  examples: ['host drain web2 --move --restart   # move its volumes away', 'host drain web2 --undo'],
  details:
    'Without --move, existing volumes stay on the host. With it, the plugin moves one after the other, and the command says which\n' +
    'are left and why. That goes on after Ctrl-C or a reboot; "operation cancel" ends it. Containers stay on the host.',
  arguments: [{ type: hostName }],
  options: {
    move: flag('Move its volumes to the hosts that the scheduler chooses'),
    restart: flag('Also move volumes that are in use: their containers stop briefly, and start again'),
    undo: undoDrain,
    ...planOptions,
  },
  json: drainJson,
  load: async () => (await import('./drain.js')).drainWithMoves,
});
