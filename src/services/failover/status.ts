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

export const status: ServiceStatus = {
  read,
  taskNames: { failover: 'projects that wait since the start of Docker' },
};

async function read({ admin }: StatusSources): Promise<StatusPart> {
  const answer = await getIfAnswered(admin, '/v1/failovers');
  return { findings: [...failoverFindings(answer?.failovers ?? [])] };
}

/** Reports nothing about those that are ready or stopped. */
export function* failoverFindings(failovers: readonly FailoverView[]): Generator<Finding> {
  for (const failover of failovers) {
    const { name, state, unavailableHost } = failover;
    const isOutage = state === 'down' || state === 'failed';
    const causedBy = unavailableHost === undefined ? [] : [unavailableHost];
    for (const finding of findingsOn(failover))
      yield about({ application: name, isOutage, causedBy }, finding);
  }
}

function* findingsOn(failover: FailoverView): Generator<Finding> {
  const { differentFiles = [], kind, name, host, separations = [], standby, state, problems } = failover;
  const object = `${kind} ${name}`;
  const cause = problems.map((problem) => `: ${problem}`).join('');
  if (state === 'unready') yield unreadyFinding(failover);
  if (state === 'down')
    yield wrong(
      object,
      `is down: host ${host} was lost during its update, before host ${standby ?? ''} had the new version`,
      `bring host ${host} back, or start the version from before the update: docker openebs project failover ${name}`,
    );
  if (state === 'ready' && differentFiles.length > 0)
    yield wrong(
      object,
      `its standby ${standby ?? ''} has another version of ${few(differentFiles)}`,
      `on host ${standby ?? ''}, remove that version, or make both equal`,
      'a failover leaves it there, and the next "docker compose up" would use it',
    );
  if (state === 'ready' && separations.length > 0)
    yield wrong(
      object,
      `a failover to host ${standby ?? ''} would cut it off: ${separations.join('; ')}`,
      'fix the cause that is named above',
      'it would start there, but not reach those containers',
    );
  if (state === 'failed')
    yield wrong(
      object,
      `does not start on host ${host} after its failover${cause}`,
      `fix the cause that is named above, and start its containers on host ${host}`,
    );
  if (state === 'ready' && failover.unavailableHost !== undefined)
    yield note(
      object,
      `starts on its standby ${standby ?? ''} by itself, about a minute after the loss of host ${host}. After a clean shutdown, it waits 15 minutes (FAILOVER_PAUSE)`,
    );
  if (state === 'starting') yield note(object, `is failing over to host ${host}${cause}`);
  if (state === 'preparing')
    yield note(object, `cannot fail over yet: host ${host} is preparing its standby`);
}

function unreadyFinding({ hasLastVersion, host, kind, name, problems, standby }: FailoverView): Finding {
  const what = hasLastVersion ? 'is not ready for a failover' : 'cannot fail over';
  const effect = hasLastVersion
    ? `if that host is lost and etcd keeps its majority, host ${standby ?? ''} takes over with the last version that it has`
    : 'it stops if that host is lost';
  return wrong(
    `${kind} ${name}`,
    `${what} from host ${host}: ${problems.join('; ')}`,
    `fix the cause that is named above, or remove the label openebs.failover${kind === 'project' ? ` (without one: docker openebs project protect ${name} -o failover=false)` : ''}`,
    `${effect}. The plugin checks again every 15 s`,
  );
}
