/**
 * The provider service `type: openebs`. Compose runs `docker-openebs compose --project-name=P up SERVICE` before it creates the services
 * that depend on it, and reads lines of JSON: https://github.com/docker/compose/blob/main/docs/extension.md
 */
import { parseArgs } from 'node:util';
import type { BegunUpdate, PreparedUpdate, Service, ProjectUpdateRequest } from '../../admin/messages.js';
import { asObject, asText, type JsonObject } from '../../lib/json.js';
import { few, quote } from '../../lib/text.js';
import { wholeNumber } from '../command-line/values.js';
import { type CommandContext, type ExitCode, exitCodes, Failure } from '../command.js';
import { followOperation } from '../operations.js';
import { size, span } from '../output/table.js';
import { CHANGE_TIMEOUT_MS, describeProject, OPERATION_TIMEOUT_MS } from './commands.js';
import type { ComposeCall } from './compose-call.js';
import { readConfiguration } from './configuration.js';

const DEFAULT_KEEP = 5;

const metadata = {
  description: 'Takes a snapshot of the project before Compose changes it',
  up: {
    parameters: [
      {
        name: 'keep',
        description: 'How many automatic snapshots stay',
        required: false,
        type: 'integer',
        default: String(DEFAULT_KEEP),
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
  readonly caller: ComposeCall | null;
}

/**
 * Answers a call of Compose. An error makes Compose stop before it changes the services that depend on the provider.
 * @param args the arguments after `compose`
 * @param caller null if the parent process is not Compose
 */
export async function runProvider(
  args: readonly string[],
  context: CommandContext,
  caller: ComposeCall | null,
): Promise<ExitCode> {
  const send = (type: 'info' | 'error', message: string) =>
    context.print(`${JSON.stringify({ type, message })}\n`);
  const options = { 'project-name': { type: 'string' }, keep: { type: 'string' } } as const;
  const { values, positionals } = parseArgs({ args: [...args], options, strict: false });
  const [command = '', service = ''] = positionals;
  if (command === 'metadata') await context.print(`${JSON.stringify(metadata)}\n`);
  // The snapshots outlive `compose down`.
  if (['metadata', 'down', 'stop'].includes(command) || caller?.isDryRun) return exitCodes.ok;
  if (command !== 'up')
    throw new Failure(
      exitCodes.usage,
      'only Compose calls this command: add a service with "provider: {type: openebs}"',
    );
  try {
    const update = { project: asText(values['project-name']), service, keep: parseKeep(values.keep), caller };
    await prepareUpdate({ ...context, printError: (text) => void send('info', text.trimEnd()) }, update);
    return exitCodes.ok;
  } catch (reason) {
    if (!(reason instanceof Failure)) throw reason;
    await send('error', `no snapshot before the update: ${reason.message}`);
    return reason.exitCode;
  }
}

function parseKeep(typed: string | boolean = String(DEFAULT_KEEP)): number {
  const type = wholeNumber(1);
  const keep = type.parse(String(typed));
  if (keep !== undefined) return keep;
  throw new Failure(
    exitCodes.usage,
    `invalid option keep ${quote(String(typed))} of the provider: use ${type.allowed}`,
  );
}

async function prepareUpdate(
  context: CommandContext,
  { project, service, keep, caller }: Update,
): Promise<void> {
  const view = await describeProject(context, project);
  const { configuration, model } = await readConfiguration({
    name: project,
    source: caller?.source ?? view.source,
    program: caller ? [caller.program] : ['docker', 'compose'],
  });
  const request: ProjectUpdateRequest = {
    project,
    configuration,
    starts: startedServices(caller, configuration.services ?? []),
    recreatesAll: caller?.command === 'up' && caller.rest.includes('--force-recreate'),
    keep,
  };
  const prepared = await context.admin.post<PreparedUpdate>(
    '/v1/projects/updates',
    request,
    CHANGE_TIMEOUT_MS,
  );
  if ('skipped' in prepared) context.printError(`no snapshot needed: ${prepared.skipped}`);
  else await awaitSnapshot(context, project, prepared);
  const unprotected = servicesBeside(model, service);
  if (unprotected.length > 0)
    context.printError(
      `warning: Compose can change ${few(unprotected)} before the snapshot: add "depends_on: [${service}]" there`,
    );
}

async function awaitSnapshot(context: CommandContext, project: string, begun: BegunUpdate): Promise<void> {
  const { cost, stopped, snapshot, operation, handover } = begun;
  if (!cost.isInstant) {
    const stop = stopped.length === 0 ? '' : ` after ${few(stopped)} stopped for the update`;
    const wait = `containers that still write wait for up to ${span(Math.ceil(cost.holdMs / 1000))}`;
    const cancel = `to end that: docker openebs operation cancel ${operation}`;
    context.printError(`copying ${size(cost.copyBytes)}${stop}; ${wait}; ${cancel}`);
  }
  const { remark } = await followOperation(context, operation, OPERATION_TIMEOUT_MS, handover);
  for (const note of [...snapshot.notes, remark]) if (note !== '') context.printError(note);
  context.printError(
    `took snapshot ${snapshot.name}; to undo the update: docker openebs project rollback ${project}`,
  );
}

/** Returns services that this command starts for certain. Any word that names a service narrows them, even the value of an option. */
function startedServices(call: ComposeCall | null, services: readonly Service[]): string[] {
  if (call?.command !== 'up' || call.rest.some((word) => ['--no-start', '--no-recreate'].includes(word)))
    return [];
  const named = services.filter(({ name }) => call.rest.includes(name));
  return (named.length > 0 ? named : services.filter(({ isDefault }) => isDefault)).map(({ name }) => name);
}

/** Returns the services that do not depend on the provider themselves. Compose 5 does not wait through a service that stays as it is. */
function servicesBeside(model: JsonObject, provider: string): string[] {
  const services = Object.entries(asObject(model['services']));
  const isBeside = (service: JsonObject) =>
    !('provider' in service) && !(provider in asObject(service['depends_on']));
  return services.filter(([, service]) => isBeside(asObject(service))).map(([name]) => name);
}
