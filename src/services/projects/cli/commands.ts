import { type Command, flag, withOptions } from '../../../cli/command-line/declaration.js';
import { text } from '../../../cli/command-line/values.js';
import { ABOUT_NODE, nodeName } from '../../../cli/commands/shared.js';

export const projectName = text('PROJECT', async (admin) => {
  const { projects } = await admin.get('/v1/projects');
  return projects.map(({ name }) => name);
});

const snapshot = text('SNAPSHOT', async (admin) => {
  const { projects } = await admin.get('/v1/projects');
  return [...new Set(projects.flatMap(({ snapshots }) => snapshots.map(({ name }) => name)))];
});

/** Explains the table of `project ls PROJECT` in the help. */
export const ABOUT_SNAPSHOT_LIST =
  'KIND is manual, schedule, update (taken by "docker compose up") or rollback (the state that a rollback has replaced).\n' +
  'USABLE says whether the images and the data of a snapshot still exist.';

export const projectCommands: readonly Command[] = [
  {
    name: 'project inspect',
    summary: 'Show each place where a Compose project keeps data, and what protects it',
    details: 'A gap is data that no backup brings back. "docker openebs project protect" closes most gaps.',
    arguments: [{ type: projectName }],
    load: async () => (await import('./inspect.js')).inspectProject,
  },
  withOptions({
    name: 'project snapshot',
    summary: 'Take a snapshot of a Compose project',
    details:
      'Keeps the openebs volumes of the project at one point in time, its images, the configuration of its containers, its\n' +
      'Compose files and .env. Names what it cannot keep. For a project on another host, both need CLUSTER_API=on.',
    arguments: [{ type: projectName }, { type: text('NAME'), isOptional: true }],
    options: { yes: flag('Do not ask, however long writers will wait', 'y') },
    load: async () => (await import('./snapshots.js')).snapshotProject,
  }),
  withOptions({
    name: 'project rollback',
    summary: 'Take a Compose project back to a snapshot',
    details:
      'Restores data, images, containers and files, and starts what ran before. It needs no registry. It keeps the newer state\n' +
      'as a snapshot, so you can undo the rollback. By default, SNAPSHOT is the newest one that no rollback has made. For a\n' +
      'day after an update, scheduled snapshots of the updated project do not count.',
    arguments: [{ type: projectName }, { type: snapshot, isOptional: true }],
    options: { yes: flag('Do not ask if directories or local volumes keep their newer data', 'y') },
    load: async () => (await import('./snapshots.js')).rollBackProject,
  }),
  withOptions({
    name: 'project move',
    summary: 'Move a Compose project to another host',
    details:
      'Copies its images and volumes while it runs, and stops it only for the last changes. Its snapshots, its Compose files and\n' +
      'small files that it mounts read-only go along. If it does not start there, it runs on its old host again.\n' +
      'If you name the host on which it runs, only its volumes move there.\n' +
      `Both hosts need CLUSTER_API=on. ${ABOUT_NODE}`,
    arguments: [{ type: projectName }, { type: nodeName }],
    options: { force: flag('Move it although local volumes or files stay behind') },
    load: async () => (await import('./move.js')).moveProject,
  }),
  withOptions({
    name: 'project ls',
    summary: 'List the Compose projects of this host, or the snapshots of one',
    details: ABOUT_SNAPSHOT_LIST,
    arguments: [{ type: projectName, isOptional: true }],
    options: { quiet: flag('Only display names', 'q') },
    isReadOnly: true,
    load: async () => (await import('./snapshots.js')).listProjects,
  }),
  {
    name: 'project rm',
    alias: 'project remove',
    summary: 'Delete snapshots of a Compose project',
    details:
      'Also deletes the snapshots of the volumes, and images that only they have kept. The project does not change.',
    arguments: [{ type: projectName }, { type: snapshot, isRepeated: true }],
    load: async () => (await import('./snapshots.js')).removeProjectSnapshots,
  },
];
