/**
 * The plug of a host is pulled at random moments of an ordinary day. No order is lost, and nobody acts,
 * except with one command after an update. `PLUGS=30` sets their number, and `PLUG_SEED=N` repeats a run.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, beforeAll, expect } from 'vitest';
import { addRepository, startRestServer } from '../../support/backup-servers.js';
import { tokenIn } from '../../support/cli.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { waitForVoters } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { until } from '../../support/network-lab.js';
import { OrderLab, type ProjectName, PROJECTS } from '../../support/order-lab.js';
import { setPluginClock } from '../../support/plugin-clock.js';
import { createRandom } from '../../support/random.js';
import { type, typeOk, untilHealed } from '../../support/replicated-pool.js';
import { createSequence } from '../../support/sequence.js';

const SEED = Number(process.env['PLUG_SEED'] ?? Date.now() % 100_000);
const random = createRandom(SEED);
const lab = new OrderLab();
const { pool } = lab;

interface Moment {
  readonly project?: ProjectName;
  /** Runs to its end first. */
  readonly before?: string;
  /** The plug is pulled up to `withinMs` after its start. OTHER is the name of another host. */
  readonly during: string;
  readonly withinMs: number;
  readonly runsOnAllHosts?: boolean;
  readonly losesOther?: boolean;
  readonly isUpdate?: boolean;
  readonly followsAtOnce?: boolean;
}

const UP = 'cd /srv/orders; echo VERSION=$(date +%s) >.env; docker compose up -d';
const MOMENTS = Object.entries<Moment>({
  'a move': { during: 'docker openebs project move orders OTHER', withinMs: 9000 },
  'a move to that host': {
    during: 'docker openebs project move orders OTHER',
    withinMs: 9000,
    losesOther: true,
  },
  'a rollback': {
    before: `${UP}; docker openebs snapshot create -p orders`,
    during: 'cd /srv/orders; docker openebs snapshot rollback -p orders --keep-data --yes',
    withinMs: 6000,
    isUpdate: true,
  },
  'a restart': { during: 'docker restart orders-db-1', withinMs: 2500 },
  'a prune': { during: 'docker system prune -af --volumes', withinMs: 4000, runsOnAllHosts: true },
  'an update': { during: UP, withinMs: 5000, isUpdate: true },
  'the end of a failover': { during: 'true', withinMs: 1000, followsAtOnce: true },
  'a snapshot': { during: 'docker openebs snapshot create -p orders', withinMs: 2500 },
  'a backup': { during: 'docker openebs backup create -p orders', withinMs: 8000 },
  'a stop and a start of the shop': {
    project: 'shop',
    during: 'cd /srv/shop; docker compose stop; sleep 2; docker compose start',
    withinMs: 4000,
  },
});
const PLUGS = Number(process.env['PLUGS'] ?? MOMENTS.length);

beforeAll(async () => {
  console.log(`PLUG_SEED=${String(SEED)}`);
  expect(await lab.start()).toBe(8);
  await addRepository(pool.host(1), 'vault', await startRestServer(lab.client));
}, 1_500_000);

afterAll(() => lab.close());

const othersThan = (host: LabHost) => pool.hosts.filter((one) => one !== host);

/** Advice that nobody must get while the plugin handles a lost host by itself. */
const WRONG_ADVICE = /remove the label|stray copy|for each, and/;

/** Runs `status` and `project ls` again and again until `work` ends, and checks all that they have said. */
async function withTrueStatus(asked: LabHost, work: () => Promise<void>): Promise<void> {
  const said: string[] = [];
  const ended = new AbortController();
  const asking = (async () => {
    while (!ended.signal.aborted) {
      said.push((await type(asked, 'docker openebs status; docker openebs project ls')).stdout);
      await delay(2000);
    }
  })();
  await work().finally(() => {
    ended.abort();
    return asking;
  });
  for (const text of said) {
    expect(text).not.toMatch(WRONG_ADVICE);
    // It is a consequence of the lost host, and ends with its return.
    expect(text).not.toMatch(/cause: .*would stop together/);
    // During a move, both hosts have its containers. A host that has returned has them too, but stopped.
    const rows = text.match(text.includes('1 unavailable') ? /^orders /gm : /^orders +(?! |stopped)/gm) ?? [];
    if (!text.includes('a project move')) expect(rows.length, text).toBeLessThan(2);
  }
}

/** Waits until the client has answers, and the lost host has no project. Follows the advice of `status`. */
async function untilFailedOver(lost: LabHost, mayAct: boolean): Promise<void> {
  const other = othersThan(lost)[0]!;
  await until(other, 'docker openebs host ls', new RegExp(`^${lost.name} .*unavailable`, 'm'));
  const hasLeft = async () => {
    const { stdout } = await type(other, 'docker openebs status');
    const [command] = /docker openebs project failover \w+/.exec(stdout) ?? [];
    if (command !== undefined && mayAct) console.log(await typeOk(other, `${command} --yes`));
    const listed = await typeOk(other, 'docker openebs project ls');
    for (const name of PROJECTS)
      expect(listed, stdout).toMatch(new RegExp(`^${name} .*  (?!${lost.name})web\\d  `, 'm'));
    return true;
  };
  await waitFor('no project is on it', hasLeft, { timeoutMs: LONG_WAIT_MS, everyMs: 4000 });
}

/** The cluster survives another loss then. */
async function untilBack(host: LabHost): Promise<void> {
  await untilHealed(othersThan(host)[0]!);
  await until(host, 'docker node ls --format {{.ManagerStatus}}', /^((Leader|Reachable)\n){3}$/);
  await waitForVoters(host, 3);
}

const step = createSequence();

for (let number = 0; number < PLUGS; number += 1) {
  const [name, moment] = MOMENTS[number % MOMENTS.length]!;
  step(`plug ${String(number + 1)}: a host dies during ${name}`, async () => {
    const { before, during, isUpdate = false, project = 'orders', withinMs } = moment;
    if (!moment.followsAtOnce) await lab.untilWell();
    const [host] = (await lab.placesOf(project)) as [LabHost];
    if (before !== undefined) await typeOk(host, before).then(() => lab.untilWell());
    const other = random.pick(othersThan(host));
    const lost = moment.losesOther ? other : host;
    const afterMs = random.below(withinMs);
    await withTrueStatus(othersThan(lost)[0]!, async () => {
      await lab
        .survives(`${name}, ${lost.name} after ${String(afterMs)} ms`, async () => {
          const runs = (moment.runsOnAllHosts ? pool.hosts : [host]).map((one) =>
            type(one, during.replace('OTHER', other.name)),
          );
          void Promise.allSettled(runs);
          await delay(afterMs);
          await lost.powerOff();
          await untilFailedOver(lost, isUpdate);
        })
        .finally(() => lost.powerOn());
      await untilBack(lost);
    });
    // The edit for an update that did not finish stays there. `status` says so once that host is the standby.
    if (during === UP) await lost.shellOk('rm /srv/orders/.env');
  });
}

/** Runs a fault after which each project must be where it was. */
async function movesNothing(what: string, fault: () => Promise<unknown>): Promise<void> {
  const places = () => Promise.all(PROJECTS.map(async (name) => (await lab.placesOf(name))[0]?.name));
  await lab.untilWell();
  const before = await places();
  await lab.survives(what, fault);
  await lab.untilWell();
  expect(await places()).toEqual(before);
}

const databaseHost = async () => (await lab.placesOf('orders'))[0]!;

step('a switch restarts, and the port of the database comes back last', async () => {
  const last = await databaseHost();
  await movesNothing('a switch restarts', async () => {
    await Promise.all(pool.hosts.map((host) => host.cut()));
    await delay(30_000);
    await Promise.all(othersThan(last).map((host) => host.mend()));
    await delay(25_000);
    await last.mend();
  });
});

step('Docker restarts on all hosts at once', async () => {
  await movesNothing('Docker restarts', () =>
    Promise.all(pool.hosts.map((host) => host.stopEngine().then(() => host.startEngine()))),
  );
});

step('the system disk of the host of the database is full', async () => {
  const host = await databaseHost();
  await lab.survives('the disk is full', async () => {
    await host.shell(`fallocate -l $(($(stat -f -c '%f * %S' /var/lib) - 50000000)) /var/lib/filler
      cat /dev/zero >/var/lib/filler2`);
    await until(host, 'docker openebs status', /full|free/);
    await delay(60_000);
    await host.shellOk('rm /var/lib/filler*');
  });
  await lab.untilWell(host);
});

let reinstalled: LabHost;

step('a host is installed again under its name', async () => {
  const lost = await databaseHost();
  const other = othersThan(lost)[0]!;
  await lab.survives('a host is installed again', async () => {
    await lost.powerOff();
    await untilFailedOver(lost, false);
    await lost.close();
    await typeOk(other, `docker openebs host rm --force ${lost.name}`);
    const token = tokenIn(await typeOk(other, 'docker openebs cluster token create'));
    lab.givesClocks = true;
    const fresh = await pool.startHost(pool.hosts.indexOf(lost) + 1);
    reinstalled = fresh;
    const joined = await type(fresh, 'docker openebs cluster join --cluster-api -', `${token}\n`);
    expect(joined.code, joined.stdout).toBe(0);
    await typeOk(other, `docker openebs pool add safe ${fresh.name}`);
    await untilBack(fresh);
  });
  await lab.untilWell(other);
});

step("the plugin's clock jumps on that host, while it has the database", async () => {
  const host = reinstalled;
  if (host !== (await databaseHost())) await typeOk(host, `docker openebs project move orders ${host.name}`);
  await movesNothing('the clock jumps', async () => {
    for (const days of [2, -2, 0]) {
      setPluginClock(host, Date.now() + days * 86_400_000);
      await delay(20_000);
    }
  });
});
