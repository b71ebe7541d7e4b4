import {
  type Command,
  extend,
  flag,
  optional,
  repeated,
  withOptions,
  withoutOptions,
} from '../../../cli/command-line/declaration.js';
import type { Run } from '../../../cli/command.js';
import { text } from '../../../cli/command-line/values.js';
import { hostName, listOptions, planOptions } from '../../../cli/commands/shared.js';
import { snapshotCommands, volume } from '../../snapshots/cli/front.js';
import type { ProjectChoice } from './current-project.js';
import {
  acceptedPathsJson,
  restoredFilesJson,
  inspectedProjectJson,
  movedProjectJson,
  projectRollbackJson,
  projectRowJson,
  projectSnapshotJson,
  projectSnapshotRowJson,
  protectedProjectJson,
  prunedProjectJson,
  unprotectedProjectJson,
} from './json.js';
import { byOption, lines } from '../../../cli/json/shape.js';
import { changedMembershipJson } from '../../../cli/json/cluster.js';
import { removedJson } from '../../../cli/json/common.js';

export const projectName = text('PROJECT', async (admin) => (await admin.get('/v1/projects')).names);

const project = optional(projectName, 'Act on this Compose project instead of a volume', 'p');
const optionalVolume = { type: volume, isOptional: true };
const optionalProject = { type: projectName, isOptional: true };
/** The first argument of `project move` is the host if the project is left out. */
const projectOrHost = text('PROJECT', async (admin) => {
  const lists = await Promise.all([projectName.suggest?.(admin), hostName.suggest?.(admin)]);
  return lists.flatMap((names) => names ?? []);
});
const WITHOUT_PROJECT = 'In the directory of a project or below it, you can leave out PROJECT.';
const BY_DIRECTORY = { isImpliedWithoutNames: true };
const optionalName = { type: text('NAME'), isOptional: true };

export async function inCurrentProject<Options, Json>(
  run: Run<Options, Json>,
  nameCount?: number,
): Promise<Run<Options, Json>> {
  return (await import('./current-project.js')).withCurrentProject(run, nameCount);
}

export async function orCurrentProject<Options extends ProjectChoice, Json>(
  run: Run<Options, Json>,
): Promise<Run<Options, Json>> {
  return (await import('./current-project.js')).withCurrentProjectOption(run);
}

/** Adds `--project` to the commands for the snapshots of volumes. */
export const snapshotCommandsWithProjects: readonly Command[] = [
  extend(snapshotCommands, 'snapshot create', {
    projectAlias: 'project snapshot',
    summary: 'Take a snapshot of a project or a volume',
    details:
      'That of a project has its openebs volumes at one point in time, its images, its containers, its Compose files and .env.\n' +
      'For a project on another host, both need CLUSTER_API=on.',
    examples: [
      'snapshot create --project shop',
      'snapshot create --project shop before-update',
      'snapshot create db',
    ],
    arguments: [optionalVolume, optionalName],
    options: { project },
    json: (ofVolume) => byOption('project', projectSnapshotJson, ofVolume, BY_DIRECTORY),
    wrap: async (run) => orCurrentProject((await import('./either.js')).createForEither(run)),
  }),
  extend(snapshotCommands, 'snapshot ls', {
    summary: 'List the snapshots of a project, or of volumes',
    details:
      'For a project, KIND is manual, schedule, before update, during update (the new containers may have written already) or\n' +
      'before rollback (the state that a rollback has replaced).',
    examples: ['snapshot ls --project shop', 'snapshot ls db'],
    options: { project },
    json: (ofVolume) => byOption('project', lines(projectSnapshotRowJson), ofVolume),
    wrap: async (run) => (await import('./either.js')).listForEither(run),
  }),
  extend(snapshotCommands, 'snapshot rollback', {
    projectAlias: 'project rollback',
    summary: 'Take a project or a volume back to a snapshot',
    details:
      'A project gets its data, images, containers and files back, and starts again. That needs no registry. The command fails\n' +
      'if a container does not come up. For a week after an update, the default is the newest snapshot from before it that has data.',
    examples: [
      'snapshot rollback --project shop   # undo the last update',
      'snapshot rollback --project shop --keep-data',
      'snapshot rollback --project shop --data-only',
      'snapshot rollback --project shop --at 3h --dry-run',
      'snapshot rollback db --at before-update --restart',
    ],
    arguments: [optionalVolume],
    options: {
      project,
      keepData: flag('Take back only the images and files of a project, not its data'),
      dataOnly: flag('Take back only the data of a project, by default the newest'),
    },
    json: (ofVolume) => byOption('project', projectRollbackJson, ofVolume, BY_DIRECTORY),
    wrap: async (run) => orCurrentProject((await import('./either.js')).rollBackEither(run)),
  }),
  extend(snapshotCommands, 'snapshot rm', {
    details: 'With --project, give only their names. It also deletes the images that only they have kept.',
    examples: ['snapshot rm db@before-update', 'snapshot rm --project shop before-update'],
    options: { project },
    json: () => removedJson,
    wrap: async (run) => (await import('./either.js')).removeForEither(run),
  }),
];

/** Adds `--to` to the command `cluster leave` of this list. Its moves come before all else. */
export function leaveWithMoves(commands: readonly Command[]): Command {
  return extend(commands, 'cluster leave', {
    summary: 'Retire this host: it leaves the cluster, and continues on its own',
    details:
      'With --to, it first moves the projects that are protected or have openebs volumes to that host, which needs CLUSTER_API=on\n' +
      'on both. Its other volumes go to the hosts that the scheduler chooses. If a move fails, repeat the command.',
    examples: ['cluster leave --to web3', 'cluster leave'],
    options: { to: optional(hostName, 'First move its projects to this host, and its other volumes away') },
    json: () => changedMembershipJson,
    wrap: async (run) => (await import('./leave.js')).afterMovingAway(run),
  });
}

export const projectCommands: readonly Command[] = [
  withoutOptions({
    name: 'project inspect',
    summary: 'Show where a project keeps data, and what protects it',
    commonRank: 5,
    examples: ['project inspect shop'],
    details:
      'A gap is data that no backup brings back. "docker openebs project protect" closes most gaps.\n' +
      WITHOUT_PROJECT,
    arguments: [optionalProject],
    json: inspectedProjectJson,
    load: async () => inCurrentProject((await import('./inspect.js')).inspectProject),
  }),
  withOptions({
    name: 'project accept',
    summary: 'Accept that a path of a project leads elsewhere, or that a volume or a file is gone',
    examples: ['project accept shop'],
    details:
      'If a symbolic link changes where a file or a directory of a project is, the plugin stops reading and writing its files.\n' +
      'This command shows each change and each loss that "status" reports, and asks. Accept only what you have changed yourself.\n' +
      WITHOUT_PROJECT,
    arguments: [optionalProject],
    options: planOptions,
    json: acceptedPathsJson,
    load: async () => inCurrentProject((await import('./accept.js')).acceptChanges),
  }),
  withOptions({
    name: 'project repair',
    summary: 'Write the deleted Compose files, env files and mounted files of a project again',
    examples: ['project repair shop'],
    details:
      'Each file gets the content with which Compose has created the containers. This replaces no file, and stops nothing.\n' +
      WITHOUT_PROJECT,
    arguments: [optionalProject],
    options: planOptions,
    json: restoredFilesJson,
    load: async () => inCurrentProject((await import('./repair.js')).restoreFiles),
  }),
  withOptions({
    name: 'project move',
    summary: 'Move a Compose project to another host',
    examples: ['project move shop web2'],
    details:
      'Copies its images and volumes while it runs, and stops it only for the last changes. Its snapshots, its Compose files,\n' +
      'its small directories and small read-only mounts go along. If it does not start there, it runs on its old host again.\n' +
      'If you name the host on which it runs, only its volumes move there.\n' +
      'Both hosts need CLUSTER_API=on.\n' +
      WITHOUT_PROJECT,
    arguments: [{ type: projectOrHost, isOptional: true }, { type: hostName }],
    options: { force: flag('Move it although local volumes or files stay behind', 'f'), ...planOptions },
    json: movedProjectJson,
    load: async () => inCurrentProject((await import('./move.js')).moveProject, 2),
  }),
  withOptions({
    name: 'project ls',
    summary: 'List applications with their state, undo and backups',
    commonRank: 3,
    examples: ['project ls', 'project ls --filter state=down'],
    details:
      'Lists the Compose projects of all hosts, and the other containers that have an openebs volume or a standby.',
    options: listOptions('names'),
    isReadOnly: true,
    json: lines(projectRowJson),
    load: async () => (await import('./applications.js')).listProjects,
  }),
];

const place = text('PLACE');

export const projectProtect: Command = withOptions({
  name: 'project protect',
  summary: 'Give a Compose project undo and backups',
  commonRank: 4,
  examples: [
    'project protect shop',
    'project protect shop --pool safe   # also survive the loss of its host',
  ],
  details:
    'Shows its plan, and asks. Turns data directories, local and anonymous volumes into openebs volumes, with a short stop.\n' +
    'Each directory keeps its path. Media and what other programs use stay, and are backed up in place. Sets schedules for snapshots\n' +
    'and, once there is a repository, backups. Run it again after you have added a service: it does only what is new.\n' +
    'PLACE is a path, the name of a volume, or SERVICE:PATH_IN_CONTAINER.\n' +
    WITHOUT_PROJECT,
  arguments: [optionalProject],
  options: {
    pool: optional(
      text('POOL'),
      'Put all its volumes into this pool. In a replicated pool or Ceph, also turn failover on',
    ),
    keep: repeated(place, 'Do not turn this place into a volume, but back it up'),
    convert: repeated(place, 'Turn this place into a volume, although it looks like media or settings'),
    exclude: repeated(place, 'Do not protect this place, and do not report it'),
    opt: repeated(
      text('KEY=VALUE'),
      'Set snapshots=daily:3, backup=daily:7, updates=5 (how many to keep), or an option of new volumes',
      'o',
    ),
    ...planOptions,
  },
  json: protectedProjectJson,
  load: async () => inCurrentProject((await import('./protection.js')).protectProject),
});

export const projectUnprotect: Command = withOptions({
  name: 'project unprotect',
  summary: 'Take a Compose project back to directories and local volumes',
  examples: ['project unprotect shop'],
  details: 'Copies the present data back, and ends the schedules. Its backups stay.\n' + WITHOUT_PROJECT,
  arguments: [optionalProject],
  options: planOptions,
  json: unprotectedProjectJson,
  load: async () => inCurrentProject((await import('./protection.js')).unprotectProject),
});

export const projectPrune: Command = withOptions({
  name: 'project prune',
  summary: 'Delete the originals that "project protect" has kept',
  examples: ['project prune shop'],
  details:
    'Lists the directories and local volumes from before the protection, and asks. They do not go to the trash.\n' +
    'Run it on the host on which the project was protected: originals stay there when it moves.\n' +
    WITHOUT_PROJECT,
  arguments: [optionalProject],
  options: planOptions,
  json: prunedProjectJson,
  load: async () => inCurrentProject((await import('./originals.js')).pruneProject),
});
