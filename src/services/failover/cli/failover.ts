/** The command `project failover`. */
import { printLines, type Run } from '../../../cli/command.js';
import { outputOfPlan, type PlanOptions, requireConsent } from '../../../cli/consent.js';
import { span } from '../../../lib/duration.js';
import type { FailoverPlan } from '../takeover/request.js';
import type { failoverJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';

export const failOverProject: Run<PlanOptions, JsonOf<typeof failoverJson>> = async (
  { names: [name = ''], options },
  context,
) => {
  const plan = await context.admin.post('/v1/failovers/plans', { name });
  if (options.dryRun) return { ...outputOfPlan(describePlan(name, plan)), document: { name, ...plan } };
  printLines(context, describePlan(name, plan));
  await requireConsent(context, options, { question: 'Start it?', outcome: 'nothing was changed' });
  await context.admin.post('/v1/failovers', { name });
  return {
    document: { name, ...plan },
    text: `${name}\n`,
    notes: [`host ${plan.standby} starts it: "docker openebs status" shows the progress`],
  };
};

function describePlan(name: string, plan: FailoverPlan): string[] {
  const { ageSeconds, isOutdated, isStopped, problems, standby } = plan;
  const age = ageSeconds === null ? '' : `, which it has received ${span(Math.ceil(ageSeconds))} ago`;
  const outdated = `${name} has changed since. If an update has changed the data, that version may not understand it.`;
  return [
    `Host ${standby} has ${isOutdated ? 'a former' : 'the newest'} version of ${name}${age}. The volumes have all their data.`,
    ...(isOutdated ? [outdated] : []),
    ...(isStopped ? [`${name} was stopped when its host was lost.`] : []),
    ...problems.map((problem) => `It was not ready for a failover: ${problem}.`),
  ];
}
