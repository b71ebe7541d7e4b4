/**
 * The provider service `type: openebs`. Compose runs `docker-openebs compose --project-name=P up SERVICE`
 * before it creates the services that depend on it, and reads lines of JSON:
 * https://github.com/docker/compose/blob/main/docs/extension.md
 */
import { parseArgs } from 'node:util';
import type { InputOf } from '../../../admin/contract.js';
import { splitGlobals } from '../../../cli/command-line/docker-globals.js';
import type { RunHidden } from '../../../cli/extension.js';
import { asObject, asText, type JsonObject } from '../../../lib/json.js';
import { few, plain, quote } from '../../../lib/text.js';
import type { Service } from '../model/deployment.js';
import type { BegunUpdate } from '../project-requests.js';
import { duration, type ValueType, wholeNumber } from '../../../cli/command-line/values.js';
import {
  type CommandContext,
  type ExitCode,
  exitCodes,
  Failure,
  type ProcessContext,
} from '../../../cli/command.js';
import { followOperation } from '../../../cli/operations.js';
import { plainLines, size, span } from '../../../cli/output/table.js';
import { openProject } from './open-project.js';
import { CHANGE_TIMEOUT_MS, OPERATION_TIMEOUT_MS } from './snapshots.js';
import { type ComposeCall, findCompose, readComposeCall } from './compose-call.js';
import { readDeployment } from './deployment.js';

const DEFAULTS = { keep: '5', 'max-hold': '30s' };

const metadata = {
  description: 'Takes a snapshot of the project before Compose changes it',
  up: {
    parameters: [
      {
        name: 'keep',
        description: 'How many automatic snapshots stay',
        required: false,
        type: 'integer',
        default: DEFAULTS.keep,
      },
      {
        name: 'max-hold',
        description: 'How long containers that keep running may wait for the snapshot',
        required: false,
        type: 'string',
        default: DEFAULTS['max-hold'],
      },
    ],
  },
  down: { parameters: [] },
};

/** A call of `up`. */
interface Update {
  readonly project: string;
  /** The name of the provider service in the Compose file. */
  readonly service: string;
  readonly keep: number;
  readonly maxHoldMs: number;
  readonly caller: ComposeCall | null;
}

/** The process that Compose has started. */
export interface ProviderProcess extends Pick<ProcessContext, 'print'> {
  /** Rejects with a Failure if Compose uses the engine of another host. Only `up` needs the plugin. */
  connect(): Promise<CommandContext>;
}

/**
 * The hidden command `compose`. Compose does not pass docker's own flags on, so they come from its command
 * line.
 */
export const answerCompose: RunHidden = async (call) => {
  const compose = await findCompose();
  const provider: ProviderProcess = {
    print: (text) => call.print(text),
    connect: () => call.connect(splitGlobals(compose?.args ?? []).globals),
  };
  return runProvider(call.args, provider, compose && readComposeCall(compose, call.env));
};

/**
 * Answers a call of Compose. An error makes Compose stop before it changes the services that depend on the
 * provider.
 * @param args the arguments after `compose`
 * @param caller null if the parent process is not Compose
 */
export async function runProvider(
  args: readonly string[],
  provider: ProviderProcess,
  caller: ComposeCall | null,
): Promise<ExitCode> {
  const send = (type: 'info' | 'error', message: string) =>
    provider.print(`${JSON.stringify({ type, message: plainLines(message) })}\n`);
  const text = { type: 'string' } as const;
  const options = { 'project-name': text, keep: text, 'max-hold': text };
  const { values, positionals } = parseArgs({ args: [...args], options, strict: false });
  const [command = '', service = ''] = positionals;
  if (command === 'metadata') await provider.print(`${JSON.stringify(metadata)}\n`);
  // The snapshots outlive `compose down`.
  if (['metadata', 'down', 'stop'].includes(command) || caller?.isDryRun) return exitCodes.ok;
  if (command !== 'up')
    throw new Failure(
      exitCodes.usage,
      'only Compose calls this command: add a service with "provider: {type: openebs}"',
    );
  try {
    const keep = parseOption('keep', wholeNumber(1), values.keep);
    const maxHoldMs = parseOption('max-hold', duration, values['max-hold']);
    const update = { project: asText(values['project-name']), service, keep, maxHoldMs, caller };
    const context = await provider.connect();
    await prepareUpdate(
      { ...context, printError: (line) => void send('info', plain(line.trimEnd())) },
      update,
    );
    return exitCodes.ok;
  } catch (reason) {
    if (!(reason instanceof Failure)) throw reason;
    await send('error', `no snapshot before the update: ${reason.message}`);
    return reason.exitCode;
  }
}

function parseOption(
  name: keyof typeof DEFAULTS,
  type: ValueType<number>,
  typed: string | boolean = DEFAULTS[name],
): number {
  const value = type.parse(String(typed));
  if (value !== undefined) return value;
  throw new Failure(
    exitCodes.usage,
    `invalid option ${name} ${quote(String(typed))} of the provider: use ${type.allowed}`,
  );
}

/** The general remedy, `sudo docker openebs`, would not help somebody who has typed `docker compose`. */
function requireRoot({ isRoot }: CommandContext, service: string): void {
  if (isRoot) return;
  const text = `the provider service ${service} needs root, also for members of the group docker: run "sudo docker compose ..."`;
  throw new Failure(exitCodes.unreachable, text);
}

async function prepareUpdate(
  context: CommandContext,
  { project, service, keep, maxHoldMs, caller }: Update,
): Promise<void> {
  requireRoot(context, service);
  // With the engine of one host, Compose starts a project there even if another host has one with that name.
  const { admin, view } = await openProject(context, project, context.usesAllHosts !== true);
  const compose = {
    name: project,
    source: caller?.source ?? view.source,
    program: caller ? [caller.program] : ['docker', 'compose'],
  };
  const home = { home: context.admin, isHomeHere: true };
  const { onDisk, model } = await readDeployment(home, compose, view.mounted);
  const request: InputOf<'POST', '/v1/projects/updates'> = {
    project,
    onDisk,
    starts: startedServices(caller, onDisk.services ?? []),
    recreatesAll: caller?.command === 'up' && caller.rest.includes('--force-recreate'),
    keep,
    maxHoldMs,
  };
  const prepared = await admin.post('/v1/projects/updates', request, CHANGE_TIMEOUT_MS);
  if ('skipped' in prepared) context.printError(`no snapshot needed: ${prepared.skipped}`);
  else await awaitSnapshot(context, project, prepared);
  const unprotected = servicesBeside(model, service);
  if (unprotected.length > 0)
    context.printError(
      `warning: Compose can change ${few(unprotected)} before the snapshot: add "depends_on: [${service}]" there`,
    );
}

async function awaitSnapshot(context: CommandContext, project: string, begun: BegunUpdate): Promise<void> {
  const { cost, snapshot, operation, handover } = begun;
  if (!cost.isInstant) context.printError(describeCopy(begun));
  const { remarks } = await followOperation(context, operation, OPERATION_TIMEOUT_MS, handover);
  for (const note of [...snapshot.notes, ...remarks]) context.printError(note);
  context.printError(
    `took snapshot ${snapshot.name}; to undo the update: docker openebs snapshot rollback -p ${project}`,
  );
}

function describeCopy({ cost, holdMs, stopped, operation }: BegunUpdate): string {
  const about = (ms: number) => `about ${span(Math.ceil(ms / 1000))}`;
  const stop = stopped.length === 0 ? '' : ` after ${few(stopped)} stopped for the update`;
  const parts = [`copying ${size(cost.copyBytes)}${stop}`];
  if (cost.holdMs > 0) parts.push(`that takes ${about(cost.holdMs)}`);
  if (holdMs > 0) parts.push(`containers that keep running cannot write for ${about(holdMs)}`);
  return [...parts, `to cancel: docker openebs operation cancel ${operation}`].join('; ');
}

/**
 * Returns the services that this command is certain to start. If any argument names a service, even as an
 * option's value, only those count.
 */
function startedServices(call: ComposeCall | null, services: readonly Service[]): string[] {
  if (call?.command !== 'up' || call.rest.some((word) => ['--no-start', '--no-recreate'].includes(word)))
    return [];
  const named = services.filter(({ name }) => call.rest.includes(name));
  return (named.length > 0 ? named : services.filter(({ isDefault }) => isDefault)).map(({ name }) => name);
}

/**
 * Returns the services that do not depend directly on the provider. Compose 5 ignores an indirect dependency
 * if the service in between is unchanged.
 */
function servicesBeside(model: JsonObject, provider: string): string[] {
  const services = Object.entries(asObject(model['services']));
  const isBeside = (service: JsonObject) =>
    !('provider' in service) && !(provider in asObject(service['depends_on']));
  return services.filter(([, service]) => isBeside(asObject(service))).map(([name]) => name);
}
