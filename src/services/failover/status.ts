/** Finds the projects and containers of all hosts that have asked for failover, and cannot have it. */
import { getIfAnswered } from '../../admin/client.js';
import {
  about,
  type Finding,
  note,
  type ServiceStatus,
  type StatusPart,
  type StatusSources,
  wrong,
} from '../../admin/status/finding.js';
import { few } from '../../lib/text.js';
import type { FailoverView } from './view.js';
import { advice, type AdvicePart, command } from '../../lib/remedy.js';

export const status: ServiceStatus = {
  read,
  taskNames: {
    failover: 'projects that wait since the start of Docker',
    clients: 'clients after a failover',
  },
};

async function read({ admin }: StatusSources): Promise<StatusPart> {
  const answer = await getIfAnswered(admin, '/v1/failovers');
  return { findings: [...failoverFindings(answer?.failovers ?? [])] };
}

/** Reports nothing about those that are ready, or stopped on a host that is alive. */
export function* failoverFindings(failovers: readonly FailoverView[]): Generator<Finding> {
  for (const failover of failovers) {
    const { name, state, takeover, unavailableHost } = failover;
    const isOutage = ['down', 'starting', 'failed'].includes(state) || takeover === 'due';
    // The advice for a lost host must not hide that this ends by itself.
    const causedBy = unavailableHost === undefined || takeover === 'due' ? [] : [unavailableHost];
    for (const finding of findingsOn(failover))
      yield about({ application: name, isOutage, causedBy }, finding);
  }
}

function* findingsOn(failover: FailoverView): Generator<Finding> {
  const { differentFiles = [], kind, name, host, separations = [], standby, state, problems } = failover;
  const object = `${kind} ${name}`;
  const start = command`docker openebs project failover ${name}`;
  const cause = problems.map((problem) => `: ${problem}`).join('');
  if (state === 'unready') yield unreadyFinding(failover);
  if (state === 'down')
    yield wrong(
      'failover-not-automatic',
      object,
      `is down: host ${host} was lost ${cause === '' ? 'during its update, ' : ''}before host ${standby ?? ''} had the new version${cause}`,
      advice`bring host ${host} back, or start the former version: ${start}`,
    );
  if (state === 'ready' && differentFiles.length > 0)
    yield about(
      { key: `files of ${object}` },
      wrong(
        'failover-at-risk',
        object,
        `its standby ${standby ?? ''} has another version of ${few(differentFiles)}`,
        `on host ${standby ?? ''}, remove that version, or make both equal`,
        'a failover leaves it there, and the next "docker compose up" would use it',
      ),
    );
  if (state === 'ready' && separations.length > 0)
    yield wrong(
      'failover-at-risk',
      object,
      `a failover to host ${standby ?? ''} would cut it off: ${separations.join('; ')}`,
      'fix the cause that is named above',
      'it would start there, but not reach those containers',
    );
  if (state === 'failed')
    yield wrong(
      'failover-failed',
      object,
      `does not start on host ${host} after its failover${cause}`,
      `fix the cause that is named above, and start its containers on host ${host}`,
    );
  if (failover.takeover === 'paused')
    yield note(
      'failover-not-automatic',
      object,
      `starts on its standby ${standby ?? ''} if host ${host} is not back 15 minutes after its shutdown (FAILOVER_PAUSE)`,
      advice`to start it now: ${start}`,
    );
  if (state === 'stopped' && standby !== null && failover.unavailableHost !== undefined)
    yield note(
      'failover-not-automatic',
      object,
      `was stopped when host ${host} was lost, so it does not fail over`,
      advice`to start it on host ${standby}: ${start}`,
    );
  if (failover.takeover === 'due')
    yield wrong(
      'failover-running',
      object,
      `is failing over: host ${standby ?? ''} makes sure that host ${host} is lost`,
      'wait',
    );
  if (state === 'starting')
    yield wrong(
      'failover-running',
      object,
      `is failing over: host ${host} is ${failover.step ?? 'taking it'}${cause}`,
      cause === ''
        ? 'wait'
        : 'wait: the plugin tries again. If this lasts, fix the cause that is named above',
    );
  if (state === 'preparing')
    yield note('standby-preparing', object, `cannot fail over yet: host ${host} is preparing its standby`);
}

function unreadyFinding(failover: FailoverView): Finding {
  const { hasLastVersion, host, kind, name, problems, standby } = failover;
  const what = hasLastVersion ? 'is not ready for a failover' : 'cannot fail over';
  const effect = hasLastVersion
    ? `if that host is lost and etcd keeps its majority, host ${standby ?? ''} takes over with the last version that it has`
    : 'it stops if that host is lost';
  return wrong(
    'failover-unready',
    `${kind} ${name}`,
    `${what} from host ${host}: ${problems.join('; ')}`,
    adviceOn(failover),
    `${effect}. The plugin checks again every 15 s`,
  );
}

/** Suggests giving up the failover only if no standby has a version that it may start. */
function adviceOn({ hasLastVersion, kind, name, unavailableHost }: FailoverView): AdvicePart {
  if (unavailableHost !== undefined) return `bring host ${unavailableHost} back`;
  if (hasLastVersion) return 'fix the cause that is named above';
  const end = command`docker openebs project protect ${name} -o failover=false`;
  const option = kind === 'project' ? advice` (without one: ${end})` : '';
  return advice`fix the cause that is named above, or remove the label openebs.failover${option}`;
}
