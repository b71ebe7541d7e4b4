/**
 * Times the commands for a project, and the calls of the dashboard, beside the plain tools that do the same
 * jobs. On a slow processor the plugin's own process is most of the cost, so each row also names its time.
 */
import { afterAll, beforeAll, describe, test } from 'vitest';
import { Application, idleService, startApplicationHost } from '../support/applications.js';
import { addLocalRepository, type LocalRepository } from '../support/backups.js';
import { startDashboard } from '../support/dashboard.js';
import { sleep } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';
import { NO_TRASH } from '../support/product.js';
import type { COMMANDS } from './figures.js';
import { readProcesses } from './processes.js';
import { atMost, hasLongFigures, isShort, median, report, sized, timedMs } from './table.js';

/** Each service has two mounts, each folder 1,000 files, and the database five tables. */
const SMALL = { size: 'small', services: 3, folders: 1, tableMib: 4, sparseGib: 0 };
const LARGE = { size: 'large', services: 20, folders: 100, tableMib: 1024, sparseGib: 100 };
type Shape = typeof SMALL;

const LISTS = [
  'project inspect',
  'project ls',
  'volume ls',
  'pool ls',
  'host ls',
  'operation ls',
  'backup repo ls',
] as const;
const ROUNDS = sized(5, 1);
/** A regular task of the plugin can last as long as several of these. */
const LIST_ROUNDS = sized(15, 1);
/** For commands that take seconds, and can be repeated. */
const FEW_ROUNDS = sized(3, 1);
const TEST = { timeout: 1_800_000 };
let host: LabHost;
let repository: LocalRepository;

beforeAll(async () => {
  host = await startApplicationHost('commands', NO_TRASH);
  repository = await addLocalRepository(host);
});

afterAll(async () => {
  await host.close();
  report('commands');
});

function pluginMs(): number {
  return readProcesses(host).find(({ command }) => command.includes('/app/dist/main.js'))?.ms ?? NaN;
}

/** Returns the medians of the time of some work, and of the plugin's processor time meanwhile. */
async function measure(
  work: () => Promise<unknown>,
  rounds = 1,
  prepare?: () => Promise<unknown>,
): Promise<{ ms: number; pluginMs: number }> {
  const [times, used]: [number[], number[]] = [[], []];
  for (let round = 0; round < rounds; round += 1) {
    await prepare?.();
    const before = pluginMs();
    times.push(await timedMs(work));
    used.push(pluginMs() - before);
  }
  return { ms: median(times), pluginMs: median(used) };
}

interface Goal {
  readonly ms: number;
  readonly text: string;
}

function goalOf(tool: string, toolMs: number, factor: number, moreSeconds = 0): Goal {
  const more = moreSeconds > 0 ? `, plus ${String(moreSeconds)} s` : '';
  const text = `${String(factor)} x ${tool} (${toolMs.toFixed(0)} ms)${more}`;
  return { ms: factor * toolMs + 1000 * moreSeconds, text };
}

async function start(project: Application, { size, services, folders, tableMib, sparseGib }: Shape) {
  const page = `$$((round * 7919 % ${String(tableMib * 128)}))`;
  const writer = `round=0; while round=$$((round + 1)); do for n in 1 2 3 4 5; do
    dd if=/dev/urandom of=/data/table$$n bs=8k count=1 seek=${page} conv=notrunc,fsync 2>/dev/null
  done; sleep 1; done`;
  const others = Array.from({ length: services - 2 }, (_, index) => `app${String(index)}`);
  const otherOf = (name: string) => idleService({ volumes: [`${name}:/data`, `./${name}:/more`] });
  await project.write({
    'compose.yaml': {
      services: {
        db: idleService({ command: ['sh', '-c', writer], volumes: ['db:/data', './images:/images'] }),
        web: idleService({ env_file: 'version.env', volumes: ['./files:/data', './config:/config:ro'] }),
        ...Object.fromEntries(others.map((name) => [name, otherOf(name)])),
      },
      volumes: Object.fromEntries(['db', ...others].map((name) => [name, {}])),
    },
    'config/settings': 'color=blue\n',
    'version.env': 'VERSION=1\n',
  });
  await project.run(`mkdir images; truncate -s ${String(sparseGib)}G images/disk; echo data >>images/disk
    for folder in $(seq ${String(folders)}); do
      mkdir -p files/$folder
      head -c 2000K /dev/urandom | split -b 2K -a 3 - files/$folder/
    done
    docker compose create; cd /var/lib/docker/volumes/${size}_db/_data
    head -c ${String(tableMib)}M /dev/urandom | tee table1 table2 table3 table4 >table5
    cd -; docker compose start; sync -f .`);
}

describe.each(hasLongFigures ? [SMALL, LARGE] : [SMALL])('a $size project', (shape) => {
  const { size } = shape;
  let project: Application;
  let copying: Goal;
  let listing: Goal;
  let listingBackups: Goal;
  let deletionMs: number;
  let updateMs: number;
  const plainMs = async (script: string, rounds = 1) => (await measure(() => project.run(script), rounds)).ms;
  const resticMs = async (script: string, rounds = 1) =>
    (await measure(() => repository.run(script), rounds)).ms;
  const time = async (
    name: keyof typeof COMMANDS,
    script: string,
    goal: Goal,
    rounds = 1,
    prepare?: () => Promise<unknown>,
  ) => {
    const measured = await measure(() => project.run(script, TEST.timeout), rounds, prepare);
    const yardstick = `${goal.text}; the plugin has computed for ${measured.pluginMs.toFixed(0)} ms`;
    atMost(`${size} project: ${name}`, measured.ms, { goal: goal.ms, unit: 'ms', yardstick });
    return measured;
  };

  test('protect', TEST, async () => {
    project = new Application(host, size);
    await start(project, { ...(isShort ? SMALL : shape), size });
    const tables = `/var/lib/docker/volumes/${size}_db/_data`;
    const copyMs = await plainMs(`mkdir ../copy; cp -a . ${tables} ../copy; sync -f .`);
    deletionMs = await plainMs('rm -r ../copy; sync -f .');
    copying = goalOf('cp -a and sync', copyMs, 3, 5);
    const protect = 'docker openebs project protect --convert ./files --convert ./images -o backup=none';
    const looking = goalOf(
      'compose ps and find',
      await plainMs('docker compose ps; find . -size +1000G', ROUNDS),
      5,
    );
    await time('plan of protect', `${protect} --dry-run`, looking);
    const { pluginMs: usedMs } = await time('protect', `${protect} --yes`, copying);
    if (shape === SMALL)
      atMost('small project: protect, processor time of the plugin', usedMs, {
        goal: 2750,
        unit: 'ms',
        yardstick: 'fixed; it also creates the pool',
      });
  });

  test('undo, and the lists', TEST, async () => {
    // The plugin checks the new volumes and containers once more.
    await sleep(sized(20_000, 0));
    const psMs = await plainMs('docker compose ps', LIST_ROUNDS);
    listing = goalOf('compose ps', psMs, 2);
    await time(
      'snapshot create',
      `docker openebs snapshot create -p ${size} --yes`,
      goalOf('compose ps', psMs, 2, 1),
      ROUNDS,
    );
    for (const words of LISTS) await time(words, `docker openebs ${words}`, listing, LIST_ROUNDS);
    await time('volume inspect', `docker openebs volume inspect ${size}_db`, listing, LIST_ROUNDS);
    // They exit with 1, because the project has no backup yet.
    for (const words of ['status', 'doctor'] as const)
      await time(words, `docker openebs ${words} || [ $? = 1 ]`, listing, LIST_ROUNDS);
    await time('snapshot ls', `docker openebs snapshot ls -p ${size}`, listing, LIST_ROUNDS);
    // The plugin finishes the snapshot of each update in the background.
    const settle = () => sleep(10_000);
    const update = () => project.run('docker compose up -d --force-recreate');
    updateMs = (await measure(update, sized(7, 1), settle)).ms;
    await settle();
    const rollback = `docker openebs snapshot rollback -p ${size}`;
    await time('plan of a rollback', `${rollback} --dry-run`, listing, LIST_ROUNDS);
    const recreating = goalOf('compose up', updateMs, 2, 2);
    await time('rollback', `${rollback} --yes`, recreating);
    await project.run(`docker openebs snapshot create -p ${size} --yes good`);
    await time('rollback of the data', `${rollback} --at good --data-only --yes`, recreating);
    await project.run('docker compose up -d --force-recreate');
    await sleep(sized(10_000, 0));
    await time('rollback of the software', `${rollback} --at good --keep-data --yes`, recreating);
    await time('snapshot rm', `docker openebs snapshot rm -p ${size} good`, goalOf('compose ps', psMs, 2, 1));
  });

  test('copies', TEST, async () => {
    const starting = goalOf('compose up', updateMs, 2, 2);
    const clone = 'docker openebs project clone --as staging --yes';
    const remove = 'docker openebs project rm --yes staging';
    await project.run(clone);
    await time('clone', clone, starting, FEW_ROUNDS, () => project.run(`${remove}; sleep 3`));
    await time('rm of the copy', remove, starting);
    await project.run('echo VERSION=2 >version.env');
    // It starts and updates the copy, removes it, and then updates the project.
    const trying = goalOf('compose up', updateMs, 6, 6);
    await time('update after a trial', 'docker openebs project update --no-pull --yes', trying);
  });

  test('backups', TEST, async () => {
    const tables = `$(docker volume inspect -f '{{.Mountpoint}}' ${size}_db)/`;
    const plain = `restic -r /var/lib/plain-${size}`;
    const backUp = `${plain} backup ${project.directory} ${tables}`;
    await repository.run(`${plain} init`);
    const create = `docker openebs backup create -p ${size} --yes`;
    await time('first backup', create, goalOf('restic', await resticMs(backUp), 1.1, 3));
    await time('later backup', create, goalOf('restic', await resticMs(backUp), 1.1, 3));
    const reading = async (tool: string, words: string) =>
      goalOf(`restic ${tool}`, await resticMs(`${plain} ${tool} ${words}`, FEW_ROUNDS), 2);
    listingBackups = await reading('snapshots', '');
    await time('backup ls', `docker openebs backup ls -p ${size}`, listingBackups, FEW_ROUNDS);
    const folder = `${project.directory}/files/1`;
    const browse = `docker openebs backup browse -p ${size} --path files/1`;
    await time('backup browse', browse, await reading('ls', `latest ${folder}`), FEW_ROUNDS);
    const restore = `docker openebs backup restore -p ${size} --path files/1/aaa --to /srv/of-$(date +%s%N) --yes`;
    await time(
      'restore of a file',
      restore,
      await reading('dump', `latest ${folder}/aaa | wc -c`),
      FEW_ROUNDS,
    );
    const find = `docker openebs backup find -p ${size} --path files/1/aaa`;
    await time('backup find', find, await reading('find', `${folder}/aaa`), ROUNDS);
    const whole = `${plain} restore latest --sparse --target /var/lib/restored; sync -f /var/lib/restored`;
    const restoringAll = goalOf('restic restore and compose up', (await resticMs(whole)) + updateMs, 2, 2);
    await project.run('rm -r /var/lib/restored');
    await time('backup verify', `docker openebs backup verify -p ${size} --yes`, restoringAll);
    await project.run('docker compose down -v');
    const restoreAll = `docker openebs backup restore -p ${size} --yes; docker compose up -d`;
    await time('restore', restoreAll, restoringAll);
  });

  test('the dashboard', TEST, async () => {
    const dashboard = await startDashboard(host);
    // The speed of a shared machine may have changed in the minutes since the lists.
    listing = goalOf('compose ps', await plainMs('docker compose ps', LIST_ROUNDS), 2);
    const get = (call: string, query = `project=${size}&host=${host.name}`) =>
      `curl -sSf --noproxy '*' -H 'Authorization: Bearer ${dashboard.secret}' '${dashboard.origin}/api/${call}?${query}'`;
    // Without a change of the records, it answers a repeated call from memory.
    const change = () => project.run(`docker openebs host label ${host.name} round=$(date +%s%N)`);
    await time('dashboard, overview', get('overview'), listing, LIST_ROUNDS, change);
    for (const call of ['snapshots', 'project-cost', 'project-backup-cost', 'events'] as const)
      await time(`dashboard, ${call}`, get(call), listing, LIST_ROUNDS);
    for (const call of ['services', 'io', 'cost', 'backup-schedules'] as const)
      await time(`dashboard, ${call}`, get(call, `volume=${size}_db`), listing);
    for (const call of ['backups', 'backup-runs', 'repositories'] as const)
      await time(`dashboard, ${call}`, get(call), listingBackups);
    const [oldest = ''] = (await project.run(`docker openebs backup ls -q -p ${size}`)).split('\n');
    const folder = `project=${size}&id=${oldest}&path=${project.directory}/files/1`;
    await time('dashboard, backup-files', get('backup-files', folder), listingBackups);
    await time('dashboard, backup-file', `${get('backup-file', `${folder}/aaa`)} | wc -c`, listingBackups);
    await dashboard.stop();
  });

  test('the way back', TEST, async () => {
    const forget = `restic -r /var/lib/plain-${size} forget --keep-last 1 --prune`;
    const removal = `docker openebs backup rm --yes $(docker openebs backup ls -q -p ${size} | head -n 1)`;
    await time('backup rm', removal, goalOf('restic forget', await resticMs(forget), 2, 2));
    await time('prune', 'docker openebs project prune --yes', goalOf('rm -r and sync', deletionMs, 2, 2));
    await time('unprotect', 'docker openebs project unprotect --yes', copying);
    await time('volume import', `docker openebs volume import ${size}_db --recreate --yes`, copying);
    await project.run('docker compose down -v');
  });
});

test('measures the start of a service with six secrets from the environment', async () => {
  const secrets = ['one', 'two', 'three', 'four', 'five', 'six'];
  const times = { local: new Array<number>(), 'openebs:latest': new Array<number>() };
  for (let round = 0; round < LIST_ROUNDS; round += 1)
    for (const [driver, measured] of Object.entries(times)) {
      const project = new Application(host, `secrets-${driver.slice(0, 5)}`);
      await project.write({
        'compose.yaml': {
          services: { app: idleService({ secrets, volumes: ['data:/data'] }) },
          secrets: Object.fromEntries(secrets.map((name) => [name, { environment: 'PASSWORD' }])),
          volumes: { data: { driver } },
        },
        '.env': 'PASSWORD=of-the-bench\n',
      });
      if (round === 0) await project.run('docker compose up -d; docker compose down');
      await sleep(sized(3000, 0));
      measured.push(await timedMs(() => project.run('docker compose up -d')));
      await project.run('docker compose down');
    }
  atMost('up of a service with six secrets', median(times['openebs:latest']), {
    goal: 1.5 * median(times.local),
    unit: 'ms',
    yardstick: `1.5 x with a local volume (${median(times.local).toFixed(0)} ms)`,
  });
});
