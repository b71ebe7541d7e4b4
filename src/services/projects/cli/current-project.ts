/** Finds the project of the working directory, for a command that names none. */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { type CommandContext, exitCodes, Failure, type Run } from '../../../cli/command.js';
import { attempt } from '../../../lib/attempt.js';
import { DEFAULT_FILES } from '../../../docker/compose-names.js';
import { plain, splitLines } from '../../../lib/text.js';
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
    const project = await findProjectIn(context, workingDirectory());
    return run({ ...call, names: [project, ...call.names] }, context);
  };
}

/** The options that say what a command acts on, if it names no volume. */
export interface ProjectChoice {
  readonly project: string | undefined;
  readonly all?: boolean;
}

/** Gives a command the project of the working directory as `--project`, if the user has named nothing. */
export function withCurrentProjectOption<Options extends ProjectChoice, Json>(
  run: Run<Options, Json>,
): Run<Options, Json> {
  return async (call, context) => {
    const { names, options } = call;
    if (names.length > 0 || options.project !== undefined || options.all === true) return run(call, context);
    const project = await findProjectIn(context, workingDirectory()).catch((cause: unknown) => {
      if (!(cause instanceof Failure) || cause.exitCode !== exitCodes.usage) throw cause;
      const choices = `name a volume, or a project with --project${options.all === false ? ', or give --all' : ''}`;
      throw new Failure(exitCodes.usage, [choices, ...splitLines(cause.message)]);
    });
    return run({ names, options: { ...options, project } }, context);
  };
}

function workingDirectory(): string {
  const directory = attempt(() => process.cwd());
  if (directory) return directory;
  throw new Failure(exitCodes.usage, 'the directory of your shell no longer exists: name the project');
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
