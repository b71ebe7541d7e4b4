import {
  type Command,
  flag,
  optional,
  repeated,
  withDefault,
  withOptions,
} from '../../../cli/command-line/declaration.js';
import { duration, text } from '../../../cli/command-line/values.js';
import { ABOUT_POINT, planOptions, point } from '../../../cli/commands/shared.js';
import { inCurrentProject, projectName } from '../../projects/cli/front.js';
import { clonedProjectJson, removedCopiesJson, updatedProjectJson } from './json.js';

const optionalProject = { type: projectName, isOptional: true };
const WITHOUT_PROJECT = 'In the directory of a project or below it, you can leave out PROJECT.';
const copyName = text('COPY', async (admin) =>
  (await admin.get('/v1/copies')).copies.map(({ name }) => name),
);
const allowNetwork = flag(
  "Let the copy reach any network. With the project's passwords, it can change real data there",
);
const without = repeated(text('SERVICE'), 'Leave this service out of the copy');

export const copyCommands: readonly Command[] = [
  withOptions({
    name: 'project clone',
    summary: 'Start an isolated copy of a Compose project',
    examples: ['project clone shop --as staging', 'project clone shop --at yesterday'],
    details:
      'The copy is a Compose project in a directory of its own, with clones of the volumes. It reaches no network, and its\n' +
      'ports are on 127.0.0.1. A service that cannot be isolated is left out.\n' +
      `${ABOUT_POINT}\n${WITHOUT_PROJECT}`,
    arguments: [optionalProject],
    options: {
      as: optional(text('NAME'), 'Name of the copy (default PROJECT-copy)'),
      at: optional(point, 'Copy this point in time instead of the present state'),
      directory: optional(text('DIRECTORY'), 'Put its files here, and not beside those of the project'),
      without,
      allowNetwork,
      ...planOptions,
    },
    json: clonedProjectJson,
    load: async () => inCurrentProject((await import('./clone.js')).cloneProject),
  }),
  withOptions({
    name: 'project update',
    summary: 'Try the update of a Compose project on a copy, and then make it',
    examples: [
      'project update shop',
      'project update shop --dry-run --keep',
      'project update shop --yes --check ./smoke-test.sh',
    ],
    details:
      'Pulls and builds, starts the new version on a copy of the data, and waits until it is healthy. Only then does it take a\n' +
      'snapshot, and run "docker compose up -d". If the trial fails, the project stays as it is.\n' +
      'In the COMMAND of --check, "docker compose" means the copy, and $PORT_WEB_80 is its port for port 80 of service web.\n' +
      WITHOUT_PROJECT,
    arguments: [optionalProject],
    options: {
      noPull: flag('Neither pull nor build: use the images of this host'),
      check: optional(text('COMMAND'), 'Also run this shell command against the copy. It must exit with 0'),
      keep: flag('Keep the copy after the trial'),
      without,
      allowNetwork,
      timeout: withDefault(duration, 'Maximum time for each start, and for the check', '15m'),
      ...planOptions,
      dryRun: flag('End after the trial'),
    },
    json: updatedProjectJson,
    load: async () => inCurrentProject((await import('./update.js')).updateProject),
  }),
  withOptions({
    name: 'project rm',
    summary: 'Remove copies of projects',
    examples: ['project rm staging'],
    details: 'Deletes the containers, the volumes and the directory of each. They do not go to the trash.',
    arguments: [{ type: copyName, isRepeated: true }],
    options: { force: flag('Do not ask, and do not fail if it does not exist', 'f'), ...planOptions },
    json: removedCopiesJson,
    load: async () => (await import('./remove.js')).removeCopies,
  }),
];
