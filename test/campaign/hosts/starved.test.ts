/** A plugin with a tenth of a core gets slow, but nothing fails, and it reports nothing false. */
import { expect, test } from 'vitest';
import { applicationHost } from '../../support/applications.js';
import { openebs, openebsOk } from '../../support/cli.js';
import { whyNoConda } from '../../support/conda.js';
import { waitFor } from '../../support/exec.js';
import { addProjects, limitPlugin, projectNames } from '../../support/many-projects.js';
import { say } from '../../support/say.js';

const PROJECTS = projectNames(25);

test(
  'a host with 25 volumes boots, and starts all containers at their first try',
  { timeout: 1_200_000 },
  async ({ skip }) => {
    if (whyNoConda !== null) skip(whyNoConda);
    const host = await applicationHost('starved');
    await openebsOk(host, 'pool create instant --size 8G');
    await addProjects(host, PROJECTS, '-o backup=none');
    await host.shellOk(
      'for one in $(docker ps -q -f name=-app-); do docker exec $one touch /data/file; done',
    );
    if (!limitPlugin(host, 0.1)) skip('this machine cannot limit the processor time of a control group');

    await host.powerOff();
    const [logged, bootMs] = [host.log().length, performance.now()];
    await host.powerOn();
    say(`Docker answers after ${((performance.now() - bootMs) / 1000).toFixed(0)} s`);
    const running = await host.ok('ps', '--format', '{{.Names}}', '--filter', 'name=-app-');
    expect(running.split('\n')).toHaveLength(PROJECTS.length);

    const said: string[] = [];
    const isWell = async () => {
      const { code, stdout } = await openebs(host, 'status');
      said.push(stdout);
      return code === 0;
    };
    await waitFor('status finds no problem', isWell, { timeoutMs: 300_000, everyMs: 5000 });
    expect(said.join()).not.toMatch(/ is down|I\/O errors|does not answer/);
    await openebsOk(host, 'snapshot create --project p1');
    await host.ok('restart', 'p2-app-1');
    await openebsOk(host, 'status');
    const log = host.log().slice(logged);
    expect(log).not.toMatch(/failed to start container|lost a lease|Connection dropped/);
  },
);
