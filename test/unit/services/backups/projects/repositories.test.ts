/** The project `shop` has the volume `db` and a directory, and the repositories `main` and `s3`. */
import { describe, expect, it } from 'vitest';
import { sleep, whenAborted } from '../../../../../src/lib/sleep.js';
import { type Repository, RepositoryError } from '../../../../../src/services/backups/restic/restic.js';
import { composeUp, createProjectVolume } from '../../../../fakes/compose-project.js';
import { BackupPlugins } from '../../../../fakes/services/backups/backup-plugins.js';
import { eventually } from '../../../../support/eventually.js';
import { furtherTest, sampleOf } from '../../../../support/exhaustive.js';

const MEDIA = '/srv/media';
const PROTECT = `project protect shop --keep ${MEDIA} -o backup=daily:2 -o backup-repo=main,s3 -o backup-verify=none`;

async function startUnprotected(): Promise<BackupPlugins> {
  const hosts = await BackupPlugins.start();
  await hosts.openebs('backup repo add s3 /mnt/s3');
  await createProjectVolume(hosts, 'db');
  await composeUp(hosts, { mounts: ['db:/data', `${MEDIA}:/media`] });
  hosts.restic.directories.set(MEDIA, { '/film': 'x'.repeat(100_000) });
  return hosts;
}

async function start(scan: { database?: string } = {}): Promise<BackupPlugins> {
  const hosts = await startUnprotected();
  hosts.scans.set(MEDIA, scan);
  await hosts.openebs(PROTECT);
  await passDays(hosts, 0);
  return hosts;
}

const isRunning = ({ dockers }: BackupPlugins) => dockers.one.containers.get('shop-app')?.isRunning;

async function passDays(hosts: BackupPlugins, ...days: number[]): Promise<void> {
  for (const count of days) {
    hosts.passHours(24 * count);
    await hosts.runSchedules('make a scheduled backup');
  }
}

/** Returns the sequence numbers of the backups of the volume, and of the directory. */
function seriesIn({ restic }: BackupPlugins, name: string): string[] {
  const all = restic.stored.filter(({ repository }) => repository === name).map(({ backup }) => backup);
  const of = (isWanted: (name: string) => boolean) =>
    all.flatMap((one) => (isWanted(one.name) ? (one.sequence ?? 'manual') : [])).join(' ');
  return [of((one) => one === 'db'), of((one) => one.startsWith('shop_media'))];
}

/** Returns the function that mends it. */
function breakRepository({ restic }: BackupPlugins, name: string): () => void {
  const backUp = restic.backup.bind(restic);
  restic.backup = (ctx, repository, request) =>
    repository.name === name
      ? Promise.reject(new RepositoryError('full', `${name} is full`))
      : backUp(ctx, repository, request);
  return () => (restic.backup = backUp);
}

const problemsOf = async (hosts: BackupPlugins) =>
  (await hosts.findings()).filter(({ code }) => /^(backup|retention|repository)-/.test(code));

it('backs up into both, keeps the schedule in each, and then rests', async () => {
  const hosts = await start();
  await passDays(hosts, 1, 1);
  for (const name of ['main', 's3']) expect(seriesIn(hosts, name), name).toEqual(['2 3', '2 3']);
  hosts.restic.calls.length = 0;
  await passDays(hosts, 0);
  expect(hosts.restic.calls).toEqual([]);
  expect(await problemsOf(hosts)).toEqual([]);
  expect(await hosts.openebs('project inspect shop')).toMatch(/also in s3\W+20/);
  expect(await hosts.openebs('backup ls --repo s3 --all --why')).not.toContain('no schedule');
});

it.each(
  sampleOf([
    ['main', 's3'],
    ['s3', 'main'],
  ]),
)('reports that %s fails, goes on with %s, and ends the report by its remedy', async (failing, other) => {
  const hosts = await start();
  const mend = breakRepository(hosts, failing);
  await passDays(hosts, 1, 1, 1);
  expect([seriesIn(hosts, failing), seriesIn(hosts, other)]).toEqual([
    ['1', '1'],
    ['3 4', '3 4'],
  ]);
  const problems = await problemsOf(hosts);
  expect(problems.map(({ what }) => what)).toEqual([
    expect.stringMatching(`^its backup in repository ${failing} failed .*is full`),
  ]);
  await expect(hosts.openebs('backup create --project shop')).rejects.toThrow(`${failing} is full`);
  expect(seriesIn(hosts, other)).toEqual(['3 4 manual', '3 4 manual']);
  mend();
  await hosts.follow(problems[0]!.remedies[0]!.command);
  expect(await problemsOf(hosts)).toEqual([]);
});

it('reports a second repository that was wiped, or has no new backup', async () => {
  const hosts = await start();
  hosts.restic.stored = hosts.restic.stored.filter(({ repository }) => repository !== 's3');
  hosts.passHours(1);
  await hosts.runSchedules('look for the last backups in a repository');
  expect(await problemsOf(hosts)).toMatchObject([
    { code: 'backup-lost', what: expect.stringContaining('repository s3') as string },
  ]);
  await hosts.openebs('backup create --project shop');
  hosts.passHours(48);
  await hosts.openebs('backup create --project shop --repo main');
  expect(await problemsOf(hosts)).toMatchObject([
    { code: 'backup-overdue', what: expect.stringContaining('repository s3') as string },
  ]);
});

it('keeps the files of an emptied directory in both, until one release', async () => {
  const hosts = await start();
  hosts.restic.directories.set(MEDIA, {});
  await passDays(hosts, 1, 1, 1);
  for (const name of ['main', 's3']) expect(seriesIn(hosts, name)[1], name).toMatch(/^1 /);
  expect(await problemsOf(hosts)).toMatchObject([{ code: 'backup-kept' }]);
  await hosts.openebs('backup release --project shop');
  await passDays(hosts, 1, 1);
  for (const name of ['main', 's3']) expect(seriesIn(hosts, name)[1], name).toBe('5 6');
});

it('restores from the first one, unless the second has a later round', async () => {
  const hosts = await start();
  const plan = () => hosts.openebs('backup restore db --as copy --dry-run');
  hosts.passHours(0.1);
  await hosts.openebs('backup create --project shop');
  expect(await plan()).toContain('To take that: --repo s3');
  hosts.passHours(0.5);
  await hosts.openebs('backup create --project shop --repo s3');
  await expect(plan()).rejects.toThrow('--repo s3');
});

it('does not take a rehearsal from the second one for a proof of the first', async () => {
  const hosts = await start();
  await hosts.openebs('project protect shop -o backup-verify=monthly');
  hosts.restic.before = (called) => {
    if (called === 'restore') throw new RepositoryError('failed', 'the server has refused');
  };
  await expect(hosts.openebs('backup verify --project shop')).rejects.toThrow('the server has refused');
  hosts.restic.before = () => undefined;
  await hosts.openebs('backup verify --project shop --repo s3');
  expect((await hosts.findings()).map(({ code }) => code)).toContain('verification-failed');
});

furtherTest('takes no backup by hand for a part of the scheduled round', async () => {
  const hosts = await start();
  hosts.passHours(0.1);
  await hosts.openebs('backup create --project shop --repo s3');
  await expect(hosts.openebs('backup restore db --as copy --dry-run')).rejects.toThrow('--repo s3');
});

it.each(['main,main', 'main,', 'main,missing'])('refuses backup-repo=%s', async (names) => {
  const hosts = await BackupPlugins.start();
  await createProjectVolume(hosts, 'db');
  await composeUp(hosts, { mounts: ['db:/data'] });
  await expect(hosts.openebs(`project protect shop -o backup-repo=${names}`)).rejects.toThrow('backup-repo');
});

it('removes the second one only by force, and then reports that it is missing', async () => {
  const hosts = await start();
  await expect(hosts.openebs('backup repo rm s3 --yes')).rejects.toThrow('in use by project shop');
  await hosts.openebs('backup repo rm s3 --force --yes');
  await passDays(hosts, 1);
  expect(seriesIn(hosts, 'main')).toEqual(['1 2', '1 2']);
  expect((await problemsOf(hosts)).map(({ what }) => what)).toEqual([
    expect.stringContaining('no backup repository "s3"'),
  ]);
});

/** Each such call waits until `end`. */
function hangIn({ restic }: BackupPlugins, name: string, method: 'backup' | 'awaitUnlocked') {
  const { promise, resolve } = Promise.withResolvers<undefined>();
  const call = restic[method].bind(restic) as (...all: unknown[]) => Promise<never>;
  restic[method] = async (...all: unknown[]) => {
    if ((all[1] as Repository).name === name) await promise;
    return call(...all);
  };
  return () => {
    resolve(undefined);
  };
}

const hasRuns = ({ restic }: BackupPlugins, name: string, count: number) =>
  eventually(() => {
    const files = restic.stored.filter((one) => one.repository === name && one.backup.type === 'project');
    expect(files).toHaveLength(count);
  });

const ORDERS = [
  ['main', 's3'],
  ['s3', 'main'],
] as const;

describe.each(sampleOf(ORDERS))('while %s hangs', (hanging, other) => {
  it.each(sampleOf(['schedule', 'hand']))(`${other} gets its backup by %s`, async (way) => {
    const hosts = await start();
    const end = hangIn(hosts, hanging, 'backup');
    const running = way === 'hand' ? hosts.openebs('backup create --project shop') : passDays(hosts, 1);
    await hasRuns(hosts, other, 2);
    await hasRuns(hosts, hanging, 1);
    end();
    await running;
    await hasRuns(hosts, hanging, 2);
    expect(await problemsOf(hosts)).toEqual([]);
  });

  it(`at a lock, the database runs, and ${other} gets its backup`, async () => {
    const hosts = await start({ database: 'PG_VERSION' });
    const end = hangIn(hosts, hanging, 'awaitUnlocked');
    const running = passDays(hosts, 1);
    await hasRuns(hosts, other, 2);
    expect(isRunning(hosts)).toBe(true);
    end();
    await running;
  });
});

furtherTest(
  'restores from the first one although the second has begun the round earlier, and ended it later',
  async () => {
    const hosts = await start();
    hosts.passHours(1);
    const [uploading, end] = [Promise.withResolvers<undefined>(), hangIn(hosts, 's3', 'backup')];
    const backUp = hosts.restic.backup.bind(hosts.restic);
    hosts.restic.backup = (...all) => {
      uploading.resolve(undefined);
      return backUp(...all);
    };
    const slow = hosts.openebs('backup create --project shop --repo s3');
    await uploading.promise;
    hosts.passHours(0.01);
    await hosts.openebs('backup create --project shop --repo main');
    hosts.passHours(0.1);
    end();
    await slow;
    expect(await hosts.openebs('backup restore --project shop --dry-run')).toContain(
      'To take that: --repo s3',
    );
  },
);

furtherTest('begins the second repository while `project protect` waits for the first', async () => {
  const hosts = await startUnprotected();
  const end = hangIn(hosts, 'main', 'backup');
  const protecting = hosts.openebs(PROTECT);
  await eventually(() => {
    expect(hosts.restic.calls).toContain('list');
  });
  const scheduled = passDays(hosts, 0);
  await hasRuns(hosts, 's3', 1);
  end();
  await Promise.all([protecting, scheduled]);
  await hasRuns(hosts, 'main', 1);
});

it('starts no database while the run for the other repository reads its files', async () => {
  const hosts = await start({ database: 'PG_VERSION' });
  const backUp = hosts.restic.backup.bind(hosts.restic);
  const seen: unknown[] = [];
  hosts.restic.backup = async (ctx, repository, request) => {
    if (request.live?.mount.source !== MEDIA) return backUp(ctx, repository, request);
    seen.push(repository.name, isRunning(hosts));
    // The other run has time for all of its steps.
    await sleep(100);
    seen.push(repository.name, isRunning(hosts));
    return backUp(ctx, repository, request);
  };
  await hosts.openebs('backup create --project shop');
  const [first, second] = seen[0] === 'main' ? ORDERS[0] : ORDERS[1];
  expect(seen).toEqual([first, false, first, false, second, false, second, false]);
  expect(isRunning(hosts)).toBe(true);
  expect(new Set(hosts.restic.stored.map(({ backup }) => backup.health))).toEqual(new Set(['working']));
});

furtherTest(
  'lets a run that was canceled start the database before the other one stops it again',
  async () => {
    const hosts = await start({ database: 'PG_VERSION' });
    const backUp = hosts.restic.backup.bind(hosts.restic);
    const seen: unknown[] = [];
    const reading = Promise.withResolvers<string>();
    const docker = hosts.dockers.one;
    const startContainer = docker.startContainer.bind(docker);
    docker.startContainer = (...all) => sleep(150).then(() => startContainer(...all));
    hosts.restic.backup = async (ctx, repository, request) => {
      if (request.live?.mount.source !== MEDIA) return backUp(ctx, repository, request);
      seen.push(isRunning(hosts));
      reading.resolve(request.identity.run);
      // The first one reads until it is canceled. During the second one, its cleanup has time.
      await (seen.length === 1 ? whenAborted(ctx.signal) : sleep(400));
      seen.push(isRunning(hosts));
      return backUp(ctx, repository, request);
    };
    const creating = expect(hosts.openebs('backup create --project shop')).rejects.toThrow('was canceled');
    await hosts.openebs(`operation cancel ${await reading.promise}`);
    await creating;
    expect([...seen, isRunning(hosts)]).toEqual([false, false, false, false, true]);
  },
);
