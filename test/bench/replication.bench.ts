/** Measures a replicated pool on three hosts, which share the processors and the disk of this machine. */
import { afterAll, test } from 'vitest';
import { importSoakImage } from '../soak/image.js';
import { sleep } from '../support/exec.js';
import { pgbench, POSTGRES_VOLUME, startPostgres } from '../support/pgbench.js';
import { createVolume, NO_TRASH, runOn, startIdle } from '../support/product.js';
import { commandsWith, PoolLab, SyncWriter, typeOk, untilHealed } from '../support/replicated-pool.js';
import { FILE_MIB, type Job, JOBS, writeFile } from './fio.js';
import { atLeast, atMost, hasLongFigures, median, report, sized, timedMs } from './table.js';
import { compareInTurns } from './turns.js';

const lab = new PoolLab({ settings: NO_TRASH });
const measure = test.runIf(hasLongFigures);

afterAll(async () => {
  await lab.close();
  report('replication');
});

measure('measures the creation', async () => {
  await lab.form();
  const ms = await timedMs(async () => {
    await typeOk(lab.host(1), commandsWith('pool create').replace(' --quick', ''));
    await runOn(lab.host(1), 'db', 'true');
  });
  atMost('replicated pool: three joined hosts -> mounted volume', ms / 1000, {
    goal: 60,
    unit: 's',
    yardstick: 'fixed',
  });
});

/** Returns the processor time in seconds, and the proportional memory in MB, of the daemons of one host. */
async function usageOfDaemons(): Promise<{ seconds: number; megabytes: number }> {
  const each = (file: string) =>
    lab.host(2).shellOk(`for pid in $(pgrep '^ceph-(mon|mgr|osd)'); do cat /proc/$pid/${file}; done`);
  const ticks = (await each('stat')).split('\n').flatMap((line) => line.split(' ').slice(13, 15).map(Number));
  const kilobytes = Array.from((await each('smaps_rollup')).matchAll(/^Rss: +(\d+)/gm), ([, kb]) =>
    Number(kb),
  );
  const sum = (values: number[]) => values.reduce((all, one) => all + one, 0);
  return { seconds: sum(ticks) / 100, megabytes: sum(kilobytes) / 1024 };
}

measure('measures an idle host', async () => {
  // In several rounds, because the daemons of a new pool still have work at first.
  const seconds = sized(10, 1);
  const percents: number[] = [];
  let after = await usageOfDaemons();
  for (let round = 0; round < sized(9, 1); round += 1) {
    const before = after;
    await sleep(1000 * seconds);
    after = await usageOfDaemons();
    percents.push((100 * (after.seconds - before.seconds)) / seconds);
  }
  const percent = median(percents);
  atMost('replicated pool: processor of an idle host', percent, { goal: 3, unit: '%', yardstick: 'fixed' });
  atMost('replicated pool: memory of an idle host', after.megabytes, {
    goal: 360,
    unit: 'MB',
    yardstick: 'fixed',
  });
});

/** Returns requests per second. */
async function rbdBench({ block, depth, rw }: Job, requests: number): Promise<number> {
  const bytes = block === '4k' ? 4096 : 2 ** 20;
  const kind = `--io-type=${rw.includes('write') ? 'write' : 'read'} --io-pattern=${block === '4k' ? 'rand' : 'seq'}`;
  const amount = `--io-size=${String(bytes)} --io-threads=${String(depth)} --io-total=${String(requests * bytes)}`;
  const printed = await typeOk(
    lab.host(1),
    `docker openebs ceph rbd bench openebs/direct --rbd-cache=false ${kind} ${amount}`,
  );
  return Number(/ops\/sec: +([\d.]+)/.exec(printed)?.[1]);
}

measure('measures reads and writes', async () => {
  const one = lab.host(1);
  await createVolume(one, 'io', { pool: 'safe', size: `${String(FILE_MIB + 128)}M` });
  await startIdle(one, 'fio', 'io');
  await writeFile(one, 'fio');
  await typeOk(one, `docker openebs ceph rbd create openebs/direct --size=${String(FILE_MIB)}M`);
  // Ceph answers reads of unwritten parts faster.
  await rbdBench({ rw: 'write', block: '1M', depth: 4 }, FILE_MIB);
  await compareInTurns(JOBS, {
    host: one,
    rounds: sized(5, 1),
    rowOf: (job) => `replicated pool: ${job}`,
    yardstick: 'rbd bench',
    runYardstick: rbdBench,
  });
  await one.ok('rm', '-f', 'fio');
});

measure('measures PostgreSQL', async () => {
  const one = lab.host(1);
  await importSoakImage(one);
  await createVolume(one, 'replicated', { ...POSTGRES_VOLUME, pool: 'safe' });
  await one.ok(
    'run',
    '--rm',
    '--network',
    'none',
    '-v',
    'local:/data',
    'lab',
    'sh',
    '-c',
    'chown 1234 /data; chmod 700 /data',
  );
  for (const name of ['local', 'replicated']) {
    await startPostgres(one, name, name);
    await pgbench(one, name, `-i -q -s ${String(sized(8, 1))}`);
  }
  for (const clients of [1, 8]) {
    const rates = { local: [] as number[], replicated: [] as number[] };
    for (let round = 0; round < sized(5, 1); round += 1)
      for (const [name, list] of Object.entries(rates))
        list.push(
          Number(/tps = ([\d.]+)/.exec(await pgbench(one, name, `-n -c ${String(clients)} -j 2 -T 2`))?.[1]),
        );
    atLeast(
      `replicated pool: PostgreSQL, ${String(clients)} client${clients > 1 ? 's' : ''}`,
      median(rates.replicated),
      {
        goal: 0.1 * median(rates.local),
        unit: 'tps',
        yardstick: `10 % of a volume of the local driver (${median(rates.local).toFixed(0)})`,
      },
    );
  }
  await one.ok('rm', '-f', 'local', 'replicated');
});

// The monitor of the first host leads the others, so its loss takes longest.
measure('measures the pause when a host dies', async () => {
  const writer = await SyncWriter.start(lab.host(2));
  const pauses: number[] = [];
  for (const host of [lab.host(3), lab.host(1)].slice(0, sized(2, 1))) {
    await untilHealed(lab.host(2));
    const before = await writer.acknowledged();
    await host.powerOff();
    await writer.goesOn();
    await writer.goesOn();
    pauses.push(await writer.longestPauseAfter(before));
    await host.powerOn();
  }
  const expected = { goal: 10, unit: 's', yardstick: 'fixed' };
  atMost('replicated pool: writes pause when another host dies, the worst', Math.max(...pauses), expected);
});
