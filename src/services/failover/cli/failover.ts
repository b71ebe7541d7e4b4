/** The command `project failover`. */
import { exitCodes, Failure, type Run } from '../../../cli/command.js';
import { requireConsent } from '../../../cli/consent.js';

export const failOverProject: Run<{ readonly yes: boolean }> = async (
  { names: [name = ''], options },
  context,
) => {
  const { failovers } = await context.admin.get('/v1/failovers');
  const view = failovers.find((one) => one.name === name && one.state === 'down');
  if (view === undefined)
    throw new Failure(
      exitCodes.failed,
      `the host of ${name} was not lost during an update. Other failovers need no command: see "docker openebs project ls"`,
    );
  const standby = `host ${view.standby ?? ''}`;
  context.printError(
    `${standby} has the version of ${name} from before its update. If the update has changed the data, that version may not understand it.\n`,
  );
  await requireConsent(context, options, { question: 'Start it?', outcome: 'nothing was changed' });
  await context.admin.post('/v1/failovers/former-version', { name });
  return {
    document: { name, standby: view.standby },
    text: `${name}\n`,
    notes: [`${standby} starts it within a minute: "docker openebs status" shows the progress`],
  };
};
