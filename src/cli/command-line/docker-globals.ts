/**
 * The docker command passes its own flags on to a plugin, before the plugin's name: `-H unix:///x openebs
 * volume ls`. They select the engine.
 */
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { parseArgs } from 'node:util';
import { attempt } from '../../lib/attempt.js';
import { quote } from '../../lib/text.js';
import { exitCodes, Failure } from '../command.js';

/** The flags of docker that select an engine. */
export interface DockerGlobals {
  readonly host?: string;
  readonly context?: string;
  /** Directory of docker's configuration. */
  readonly config?: string;
}

type Environment = Readonly<Record<string, string | undefined>>;

/** Where docker finds the engine if nothing names another one. */
export const DEFAULT_ENGINE = 'unix:///var/run/docker.sock';
const NAME = 'openebs';

const text = { type: 'string' } as const;
const flag = { type: 'boolean' } as const;
const dockerOptions = {
  host: { ...text, short: 'H' },
  context: { ...text, short: 'c' },
  config: text,
  'log-level': { ...text, short: 'l' },
  tlscacert: text,
  tlscert: text,
  tlskey: text,
  debug: { ...flag, short: 'D' },
  tls: flag,
  tlsverify: flag,
};

/** Words that docker puts before the name of the plugin. */
const before = ['help', '__complete', '__completeNoDesc'];

/** A command line, divided at the name of the plugin. */
export interface SplitArguments {
  readonly globals: DockerGlobals;
  /** The arguments after `openebs`. */
  readonly rest: readonly string[];
}

/** Separates docker's own flags from the arguments of this program. */
export function splitGlobals(args: readonly string[]): SplitArguments {
  const { tokens } = parseArgs({ args: [...args], options: dockerOptions, strict: false, tokens: true });
  const globals: Record<string, string> = {};
  const words: string[] = [];
  for (const token of tokens) {
    if (token.kind === 'positional' && before.includes(token.value)) words.push(token.value);
    else if (token.kind === 'option' && Object.hasOwn(dockerOptions, token.name)) {
      if (['host', 'context', 'config'].includes(token.name))
        globals[token.name] = (token.value ?? '').replace(/^=/, '');
    } else {
      // If the program was started without docker, this word is already one of its commands.
      const isName = token.kind === 'positional' && token.value === NAME;
      return { globals, rest: [...words, ...args.slice(isName ? token.index + 1 : token.index)] };
    }
  }
  return { globals, rest: words };
}

/**
 * Returns the address of the engine that docker uses: from its flags, else the environment, else the current
 * context.
 * @throws Failure `usage` if that context does not exist. Newer versions of docker leave this check to the
 * plugin.
 */
export function engineEndpoint(globals: DockerGlobals, env: Environment): string {
  const named = firstGiven(globals.host, globals.context === undefined ? env['DOCKER_HOST'] : undefined);
  return named ?? contextEndpoint(globals, env) ?? DEFAULT_ENGINE;
}

/** Returns the directory of docker's configuration. */
export function configFolder({ config }: DockerGlobals, env: Environment): string {
  const home = firstGiven(env['HOME']) ?? '/root';
  return firstGiven(config, env['DOCKER_CONFIG']) ?? path.join(home, '.docker');
}

function contextEndpoint(globals: DockerGlobals, env: Environment): string | undefined {
  const { context } = globals;
  const directory = configFolder(globals, env);
  const settings = readJson(path.join(directory, 'config.json')) as { currentContext?: string } | undefined;
  const name = firstGiven(context, env['DOCKER_CONTEXT'], settings?.currentContext);
  if (name === undefined || name === 'default') return undefined;
  const host = contextHost(directory, name);
  if (host !== undefined) return host;
  throw new Failure(
    exitCodes.usage,
    `cannot find the Docker context ${quote(name)} in ${directory}: see "docker context ls", ` +
      'or run "docker --context default openebs ..." to manage this host',
  );
}

function firstGiven(...settings: readonly (string | undefined)[]): string | undefined {
  return settings.find((setting) => setting !== undefined && setting !== '');
}

/** Docker names the directory of a context after the hash of its name. */
function contextHost(directory: string, name: string): string | undefined {
  const folder = createHash('sha256').update(name).digest('hex');
  const meta = readJson(path.join(directory, 'contexts/meta', folder, 'meta.json')) as
    { Endpoints?: { docker?: { Host?: string } } } | undefined;
  return meta?.Endpoints?.docker?.Host;
}

function readJson(file: string): unknown {
  return attempt(() => JSON.parse(readFileSync(file, 'utf8')) as unknown);
}
