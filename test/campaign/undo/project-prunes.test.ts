/** What users and their scheduled prunes do to a project while an operation has stopped it. */
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { withCli } from '../../support/cli.js';
import { ComposeProject, installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { arm, disarm, hasFired, startCrashHost } from '../../support/crash.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { inside, NO_TRASH } from '../../support/product.js';
import { buildPrunableImage, expectNoPins, PRUNE_ALL } from '../../support/prunes.js';

let host: LabHost;
let shop: ComposeProject;

function writeFile(): void {
  const labels = { prunable: 'yes' };
  const db = {
    image: 'prunable',
    restart: 'always',
    volumes: ['data:/data', 'cache:/cache'],
  };
  shop.write('compose.yaml', {
    services: { db },
    networks: { default: { labels } },
    volumes: { data: { driver: 'openebs', driver_opts: { size: '64M' } }, cache: { labels } },
  });
}

const inDb = (script: string) => inside(host, 'shop-db-1', script);
const stateOfDb = () =>
  host.ok('inspect', '-f', '{{.State.Running}} {{.HostConfig.RestartPolicy.Name}}', 'shop-db-1');

/** Runs a command, and a script while its operation has stopped the project. */
async function meanwhile(command: string, act: () => Promise<unknown>) {
  arm(host, { action: 'wait', point: 'after a container has stopped' });
  const running = shop.try(command);
  await waitFor('the project is stopped', () => hasFired(host));
  await act();
  disarm(host);
  return running;
}

const untilIdle = () =>
  waitFor(
    'no operation runs',
    async () => !(await shop.run('docker openebs operation ls')).includes('running'),
    {
      timeoutMs: LONG_WAIT_MS,
      ignoreErrors: true,
    },
  );

describe.skipIf(whyNoConda !== null)('a suspended project', () => {
  beforeAll(async () => {
    host = await startCrashHost({ name: 'prunes', bootScript: withCli() }, { ...NO_TRASH, CLUSTER: 'none' });
    await installCompose(host, '5.5.1');
    await buildPrunableImage(host);
    shop = new ComposeProject(host, 'srv');
  });

  beforeEach(async () => {
    writeFile();
    await shop.run('docker compose up -d');
    await inDb('echo old > /data/word; echo kept > /cache/word; sync');
    await shop.run('docker openebs snapshot create -p shop good --yes');
    await inDb('echo new > /data/word');
  });

  afterEach(async () => {
    await untilIdle();
    await expectNoPins(host);
    await shop.run(`docker openebs snapshot ls -p shop -q | xargs -r docker openebs snapshot rm -p shop
      docker compose down -v`);
  });

  afterAll(() => host.close());

  it('is rolled back although a prune takes all that it can', async () => {
    const result = await meanwhile('docker openebs snapshot rollback -p shop --at good --yes', () =>
      shop.run(PRUNE_ALL),
    );
    expect(result).toMatchObject({ code: 0 });
    expect(await stateOfDb()).toBe('true always');
    expect(await inDb('cat /data/word /cache/word')).toBe('old\nkept');
  });

  it('stays away after "compose down"', async () => {
    const rollback = 'docker openebs snapshot rollback --restart shop_data@good --yes';
    const { code, stdout } = await meanwhile(rollback, () => shop.run('docker compose down'));
    expect(code).toBe(0);
    expect(stdout).toEqual(expect.stringContaining('shop-db-1 meanwhile, so it stays removed'));
    expect(await shop.containers()).toBe('');
  });

  it('keeps its image and its local volume through a power failure and a prune', async () => {
    arm(host, { action: 'wait', point: 'after a container has stopped' });
    void shop.try('docker openebs snapshot rollback --restart shop_data@good --yes').catch(() => undefined);
    await waitFor('the project is stopped', () => hasFired(host));
    await shop.run('docker container prune --force --filter label=prunable; sync');
    await host.reboot();
    await shop.run(PRUNE_ALL);
    await untilIdle();
    expect(await stateOfDb()).toBe('true always');
    expect(await inDb('cat /data/word /cache/word')).toBe('old\nkept');
  });
});
