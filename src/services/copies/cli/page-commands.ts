/** The command behind the button "Open a copy" of the dashboard. */
import { exitCodes, Failure, type PageCommand, printLines } from '../../../cli/command.js';
import { requireConsent } from '../../../cli/consent.js';
import { openProject } from '../../projects/cli/front.js';

export const pageCommands: Readonly<Record<string, PageCommand>> = {
  async clone({ at = '', host = '', project = '', repo }, context) {
    const open = await openProject(context, project);
    if (!open.isHere || open.host !== host)
      throw new Failure(
        exitCodes.failed,
        `a copy runs on the host of its project: use the dashboard on host ${host}`,
      );
    const { copies } = await context.admin.get('/v1/copies');
    const nameOf = (number: number) => `${project}-copy${number > 1 ? `-${String(number)}` : ''}`;
    let number = 1;
    while (copies.some(({ name }) => name === nameOf(number))) number += 1;
    const choices = [
      `--as=${nameOf(number)}`,
      `--at=${at}`,
      ...(repo === undefined ? [] : [`--repo=${repo}`]),
    ];
    const run = async (...more: string[]) =>
      (await context.loadCommand(['project', 'clone', ...choices, ...more, '--', project]))(context);
    printLines(context, (await run('--dry-run')).text);
    await requireConsent(
      context,
      { yes: false },
      { question: `Start ${nameOf(number)}?`, outcome: 'no copy was made' },
    );
    return run();
  },
};
