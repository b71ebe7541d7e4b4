/**
 * `placement explain` shows which host would store a new volume. `placement default` shows or changes the
 * default placement.
 */
import { json } from 'node:stream/consumers';
import { PROJECT_LABEL } from '../docker/container-labels.js';
import { splitPair } from '../lib/text.js';
import { askCluster } from './cluster-engine.js';
import { type Call, exitCodes, Failure, type Output, type Run } from './command.js';
import { table } from './output/table.js';
import { parseOptArguments } from './volume-options.js';
import type { placementDefaultJson, placementJson } from './json/volumes.js';
import type { JsonOf } from './json/shape.js';

interface ExplainOptions {
  readonly opt: readonly string[];
  readonly container: boolean;
  readonly volume: readonly string[];
  readonly label: readonly string[];
  readonly project: string | undefined;
}

interface DefaultOptions {
  readonly clear: boolean;
}

export const explainSchedule: Run<ExplainOptions, JsonOf<typeof placementJson>> = async (call, context) => {
  if (call.options.container) return explainContainer(call);
  const { hosts } = await context.admin.post('/v1/schedule', {
    name: call.names[0] ?? '',
    options: parseOptArguments(call.options.opt),
  });
  const chosen = hosts.find(({ isPossible }) => isPossible);
  const rows = hosts.map((host) => {
    const answer = host === chosen ? 'chosen' : host.isPossible ? 'possible' : 'no';
    return [host.hostname, answer, host.reason];
  });
  return {
    document: { hosts },
    text: table(['HOST', 'ANSWER', 'REASON'], rows),
    notes: chosen ? [] : ['no host can store this volume'],
    exitCode: chosen ? exitCodes.ok : exitCodes.failed,
  };
};

async function explainContainer(call: Call<ExplainOptions>): Promise<Output<JsonOf<typeof placementJson>>> {
  const { label, project } = call.options;
  const labels = project === undefined ? label : [...label, `${PROJECT_LABEL}=${project}`];
  const spec = {
    Labels: Object.fromEntries(labels.map(splitPair)),
    HostConfig: { Binds: call.options.volume },
  };
  const path = `/openebs/explain?${new URLSearchParams({ name: call.names[0] ?? '' }).toString()}`;
  const { host, why } = (await json(await askCluster(call, { path, body: JSON.stringify(spec) }))) as {
    host: string;
    why: string;
  };
  return { document: { host, why }, text: table(['HOST', 'ANSWER', 'REASON'], [[host, 'chosen', why]]) };
}

export const defaultPlacement: Run<DefaultOptions, JsonOf<typeof placementDefaultJson>> = async (
  call,
  context,
) => {
  const [isReset, isSet] = [call.options.clear, call.names.length > 0];
  if (isReset && isSet) throw new Failure(exitCodes.usage, 'use either --clear or OPTION=VALUE, not both');
  const request = { options: call.names.join(' ') };
  const { options } = await (isReset || isSet
    ? context.admin.post('/v1/placement', request)
    : context.admin.get('/v1/placement'));
  return { document: { options }, text: `${options === '' ? 'strategy=local' : options}\n` };
};
