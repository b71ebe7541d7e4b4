/** Finds the project of the working directory, for a command that names none. */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { type CommandContext, exitCodes, Failure, type Run } from '../../../cli/command.js';
import { DEFAULT_FILES } from '../../../docker/compose-names.js';
import { plain } from '../../../lib/text.js';
import type { ProjectDirectory } from '../inspection.js';
import { SEARCH_TIMEOUT_MS } from './open-project.js';

/**
 * Gives a command the project of the working directory as its first name, if the user has left that out.
 * @param nameCount how many names the command takes, with that of the project
 */
export function withCurrentProject<Options, Json>(
  run: Run<Options, Json>,
  nameCount = 1,
): Run<Options, Json> {
  return async (call, context) => {
    if (call.names.length >= nameCount) return run(call, context);
    const project = await findProjectIn(context, process.cwd());
    return run({ ...call, names: [project, ...call.names] }, context);
  };
}

/**
 * Like Compose, it looks in the parents too, but not beyond a directory with a Compose file.
 * @param start without symbolic links
 * @throws Failure with the candidates, unless it finds exactly one project
 */
export async function findProjectIn(
  { admin }: Pick<CommandContext, 'admin'>,
  start: string,
): Promise<string> {
  const { projects } = await admin.get('/v1/project-directories', {}, SEARCH_TIMEOUT_MS);
  const projectsIn = (directory: string) => projects.filter((one) => one.directory === directory);
  const isLast = (directory: string) =>
    directory === '/' || DEFAULT_FILES.some((name) => existsSync(path.join(directory, name)));
  let directory = start;
  while (projectsIn(directory).length === 0 && !isLast(directory)) directory = path.dirname(directory);

  const found = projectsIn(directory);
  const [first] = found;
  if (first && found.length === 1) return first.name;
  if (first)
    throw new Failure(exitCodes.usage, [
      `several projects have the directory ${plain(directory)}: name one of them`,
      ...found.map(lineOf),
    ]);
  const remedy = projects.length > 0 ? 'name a project, or start one' : 'start one';
  throw new Failure(exitCodes.usage, [
    `this host knows no Compose project in ${plain(start)}: ${remedy} there with "docker compose up -d"`,
    ...projects.map(lineOf),
  ]);
}

function lineOf({ directory, name }: ProjectDirectory): string {
  return directory === null ? `- ${name}` : `- ${name} in ${plain(directory)}`;
}
