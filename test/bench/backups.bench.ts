/** Measures what the backup of a project costs besides its data: for each mount, and without any change. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { Application, idleService, startApplicationHost } from '../support/applications.js';
import { addLocalRepository, backUp, type LocalRepository } from '../support/backups.js';
import { LONG_WAIT_MS } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';
import { atMost, median, report, sized, timedMs } from './table.js';

const ROUNDS = sized(7, 1);
let host: LabHost;
let repository: LocalRepository;

beforeAll(async () => {
  host = await startApplicationHost('backups-bench');
  repository = await addLocalRepository(host);
}, 2 * LONG_WAIT_MS);

afterAll(async () => {
  await host.close();
  report('backups');
});

/**
 * Starts a project, and makes its first backup. Its mounts are directories and single files in turn, or
 * openebs volumes. A converted directory is such a volume too.
 */
async function startWithMounts(name: string, count: number, kind = 'mounts'): Promise<Application> {
  const project = new Application(host, name);
  const mounts = Array.from({ length: count }, (_, index) => `mount${String(index)}`);
  const [paths, volumes] = kind === 'volumes' ? [[], mounts] : [mounts, []];
  const sources = [...paths.map((one) => `./${one}`), ...volumes];
  const app = idleService({ volumes: sources.map((one, index) => `${one}:/mounts/${String(index)}`) });
  const files = paths.map((one, index) => [index % 2 === 0 ? `${one}/file` : one, one] as const);
  const volume = { driver: 'openebs', driver_opts: { size: '32M' } };
  await project.write({
    'compose.yaml': { services: { app }, volumes: Object.fromEntries(volumes.map((one) => [one, volume])) },
    ...Object.fromEntries(files),
  });
  await project.run('docker compose up -d');
  expect((await backUp(host, `--project ${name}`)).backups.length).toBeGreaterThanOrEqual(count);
  return project;
}

/** Returns the time of a backup in seconds, and the number of containers that it has started. */
async function measure(name: string): Promise<{ seconds: number; jobs: number }> {
  const now = () => host.shellOk('date +%s.%N');
  const since = await now();
  const seconds = (await timedMs(() => backUp(host, `--project ${name}`))) / 1000;
  const starts = await host.shellOk(`docker events --since ${since} --until ${await now()} -f event=start`);
  return { seconds, jobs: starts.split('\n').filter((line) => line.includes('openebs-job-')).length };
}

const CHANGE = 'for one in /mounts/*; do [ -d $one ] && one=$one/file; cat /proc/uptime >>$one; done';

test.each(['mounts', 'volumes'] as const)(
  'measures a project with 40 small %s beside one with one',
  async (kind) => {
    const [one, many] = [`one-${kind}`, `many-${kind}`];
    const projects = [await startWithMounts(one, 1, kind), await startWithMounts(many, 40, kind)];
    const rounds = [];
    for (let round = 0; round < ROUNDS; round += 1) {
      for (const project of projects) await project.inside('app', CHANGE);
      rounds.push({ ofOne: await measure(one), ofMany: await measure(many) });
    }
    const oneSeconds = median(rounds.map(({ ofOne }) => ofOne.seconds));
    atMost(`backup of a project with 40 small ${kind}`, median(rounds.map(({ ofMany }) => ofMany.seconds)), {
      unit: 's',
      goal: 2 * oneSeconds,
      yardstick: `twice that with one (${oneSeconds.toFixed(1)} s)`,
    });
    atMost(
      `backup of a project with 40 small ${kind}: jobs`,
      median(rounds.map(({ ofMany }) => ofMany.jobs)),
      {
        unit: '',
        goal: median(rounds.map(({ ofOne }) => ofOne.jobs)),
        yardstick: 'as with one',
      },
    );
    for (const project of projects) await project.run('docker compose stop');
  },
);

test('measures a backup without changes beside plain restic', async () => {
  const project = await startWithMounts('library', 1);
  await project.run(`for folder in $(seq ${String(sized(20, 1))}); do
    mkdir mount0/$folder; head -c 2000K /dev/urandom | split -b 2K -a 3 - mount0/$folder/
  done`);
  const plain = () => repository.run('restic -r /var/lib/plain backup /srv/library');
  await repository.run('restic -r /var/lib/plain init');
  await plain();
  await backUp(host, '--project library');
  const rounds = [];
  for (let round = 0; round < ROUNDS; round += 1) {
    rounds.push({ ...(await measure('library')), plainSeconds: (await timedMs(plain)) / 1000 });
  }
  const plainSeconds = median(rounds.map((one) => one.plainSeconds));
  atMost('backup of 20,000 unchanged files', median(rounds.map(({ seconds }) => seconds)), {
    unit: 's',
    goal: 3 * plainSeconds + 2,
    yardstick: `3 times plain restic (${plainSeconds.toFixed(1)} s), plus 2 s`,
  });
  atMost('backup of 20,000 unchanged files: jobs', median(rounds.map(({ jobs }) => jobs)), {
    unit: '',
    goal: 6,
    yardstick: 'a scan, the ID and the list of the repository, two directories, and the Compose files',
  });
});
