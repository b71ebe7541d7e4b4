/**
 * Three hosts with a replicated pool fail under PostgreSQL and a writer. No human acts, unless the pool is
 * full.
 */
import { afterAll, beforeAll, expect } from 'vitest';
import { importSoakImage, postgresPrograms } from '../../soak/image.js';
import { killAndWait } from '../../support/crash.js';
import { sleep, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  checkedBalances,
  countTransactions,
  pgbench,
  POSTGRES_VOLUME,
  startPostgres,
} from '../../support/pgbench.js';
import { askAdmin, createVolume, inside, runOn } from '../../support/product.js';
import {
  commandsWith,
  PoolLab,
  SyncWriter,
  type,
  typeOk,
  untilHealed,
  untilPool,
  untilProblem,
} from '../../support/replicated-pool.js';
import { createSequence } from '../../support/sequence.js';
import { suspendProcesses } from '../../support/suspension.js';

const lab = new PoolLab({ settings: { TRASH_KEEP: '0' } });
let one: LabHost;
let two: LabHost;
let three: LabHost;
let writer: SyncWriter;

beforeAll(async () => {
  await lab.form();
  [one, two, three] = [lab.host(1), lab.host(2), lab.host(3)];
  await Promise.all([typeOk(one, commandsWith('pool create')), importSoakImage(two)]);
  writer = await SyncWriter.start(one);
  await createVolume(two, 'orders', { ...POSTGRES_VOLUME, pool: 'safe' });
  await startPostgres(two, 'pg', 'orders');
  await two.ok('update', '--restart', 'always', 'pg');
  await pgbench(two, 'pg', '-i -q -s 1');
});

afterAll(() => lab.close());

/**
 * Runs the fault while PostgreSQL commits. Afterwards both have all that was acknowledged, and the pool
 * heals.
 */
async function survives(fault: () => Promise<unknown>): Promise<void> {
  const load = `while :; do ${postgresPrograms}/pgbench -h /tmp -n -R 5 -T 600 postgres; sleep 1; done`;
  await two.ok('exec', '-d', 'pg', 'sh', '-c', `mkdir /tmp/load.$(cut -d' ' -f22 /proc/1/stat) && ${load}`);
  const [acknowledged, committed] = [await writer.acknowledged(), await countTransactions(two, 'pg')];
  await fault();
  await writer.goesOn();
  await untilHealed(one);
  expect(Number(await inside(one, 'writer', 'tail -n 1 /data/log'))).toBeGreaterThan(acknowledged);
  const after = await waitFor('PostgreSQL answers', () => countTransactions(two, 'pg'), {
    ignoreErrors: true,
  });
  expect(after).toBeGreaterThanOrEqual(committed);
  expect(new Set(await checkedBalances(two, 'pg')).size).toBe(1);
}

const step = createSequence();

step('the daemons have no capability, each only its own key, and their traffic is encrypted', async () => {
  const format =
    '{{.HostConfig.CapDrop}} {{.HostConfig.CapAdd}} {{.HostConfig.Devices}} {{.HostConfig.ReadonlyRootfs}}';
  for (const daemon of ['mon', 'mgr', 'osd'])
    expect(await two.ok('inspect', '--format', format, `openebs-ceph-${daemon}`)).toBe('[ALL] [] [] true');
  for (const daemon of ['mgr', 'osd'])
    expect(await inside(two, `openebs-ceph-${daemon}`, 'grep "^\\[" /spec/keyring')).toMatch(
      new RegExp(`^\\[${daemon}\\.\\S+\\]$`),
    );
  expect(await askAdmin(one, '/v1/records?prefix=/openebs/replicated-pool')).toContain(
    '"adminSecret":"[redacted]"',
  );
  const connections = await typeOk(one, 'docker openebs ceph tell osd.0 messenger dump client');
  expect(connections).toContain('"con_mode": "secure"');
  expect(connections).not.toContain('"con_mode": "crc"');
});

step('a host loses power: writers go on, and status, drain and metrics say to stop no other', async () => {
  await survives(async () => {
    await three.powerOff();
    await writer.goesOn();
    const status = await untilProblem(one, /pool safe: has 2 of 3 copies: host web3 does not answer/);
    expect(status).toContain('Nothing heals until a third host has a copy');
    expect(status).toContain('2 of 3 copies on web1, web2; do not reboot any of these hosts yet');
    const drain = await type(one, 'docker openebs host drain web1');
    expect(drain).toMatchObject({
      code: 1,
      stdout: expect.stringContaining('do not reboot it yet') as string,
    });
    await typeOk(one, 'docker openebs host drain --undo web1');
    expect(await askAdmin(one, '/metrics')).toMatch(/openebs_replicated_pool_copies\{pool="safe"\} 2/);
    await three.powerOn();
  });
  expect(await writer.starts()).toBe(1);
});

step('the hosts of the database and of the writer lose power in turn', async () => {
  for (const host of [two, one]) await survives(() => host.reboot());
});

step("all hosts lose power, and the writer's boots first", async () => {
  await survives(async () => {
    await Promise.all(lab.hosts.map((host) => host.powerOff()));
    await one.powerOn();
    await untilProblem(one, /pool safe: is down: host web2 does not answer; host web3 does not answer/);
    await three.powerOn();
    await writer.goesOn();
    await two.powerOn();
  });
});

step('all hosts stop at once while a container flushes for 7 s', async () => {
  await inside(one, 'writer', 'echo 7 >/data/delay');
  await survives(async () => {
    await Promise.all(lab.hosts.map((host) => host.stopEngine()));
    expect(await one.shellOk('cat /var/lib/docker/containers/*/*-json.log')).not.toMatch(
      /giving up|still in use after/,
    );
    await Promise.all(lab.hosts.map((host) => host.reboot()));
  });
  // The last line before the new start is the write after the 7 s.
  const found = await writer.found();
  expect(await writer.longestPauseAfter(found - 1)).toBeGreaterThan(7);
  expect(
    await one.shellOk(`grep -c '"ack ${String(found)} ' $(docker inspect -f '{{.LogPath}}' writer)`),
  ).toBe('1');
  await inside(one, 'writer', 'rm /data/delay');
});

step('a host is cut off, is suspended, and flaps', async () => {
  const starts = await writer.starts();
  const untilMissed = () => untilPool(one, 'the pool misses the host', ({ copies }) => copies === 2);
  await survives(async () => {
    await three.cut();
    await untilMissed();
    await three.mend();
    await untilHealed(one);
    const resume = suspendProcesses(three);
    await untilMissed()
      .then(() => writer.goesOn())
      .finally(resume);
    for (const seconds of [3, 9, 5, 8]) {
      await three.cut();
      await sleep(1000 * seconds);
      await three.mend();
      await sleep(4000);
    }
  });
  expect(await writer.starts()).toBe(starts);
});

step('the hosts restart one after the other, each when status allows it', async () => {
  await survives(async () => {
    for (const host of [three, two, one]) {
      await host.stopEngine();
      if (host !== one) await writer.goesOn();
      await host.reboot();
      await untilHealed(host);
    }
  });
});

// A limit for the whole host would be no test of that: with version 1 of control groups, each of its
// processes then waits for the writes of the others, which the kernel avoids when a real host is short of
// memory.
step('the writer is short of memory, and the OSD of its host hangs, as if it waited for memory', async () => {
  const starts = await writer.starts();
  const limited = ['run', '--rm', '--network', 'none', '--memory', '48m', '--volumes-from', 'writer', 'lab'];
  await survives(async () => {
    const writing = one.ok(
      ...limited,
      'dd',
      'if=/dev/zero',
      'of=/data/large',
      'bs=1M',
      'count=600',
      'conv=fsync',
    );
    await waitFor(
      'it writes',
      async () => (await one.docker('exec', 'writer', 'test', '-s', '/data/large')).code === 0,
    );
    await one.shellOk('pkill -STOP ceph-osd');
    await writing.finally(() => one.shellOk('pkill -CONT ceph-osd'));
  });
  expect(await writer.starts()).toBe(starts);
});

step('the plugin restarts while its volume hangs, and the kernel has forgotten the names in it', async () => {
  const signalOsds = (signal: string) =>
    Promise.all([two, three].map((host) => host.shellOk(`pkill -${signal} ceph-osd`)));
  await survives(async () => {
    await signalOsds('STOP');
    try {
      await one.shellOk('echo 2 >/proc/sys/vm/drop_caches');
      // Each of these uses the volume, and so do the regular checks meanwhile.
      await type(
        one,
        `timeout 30 docker run --rm --network none -v db:/data lab true &
        timeout 30 docker openebs snapshot create db hanging &
        timeout 30 docker openebs volume inspect db & timeout 30 docker openebs status & wait`,
      );
      await killAndWait(one);
    } finally {
      await signalOsds('CONT');
    }
  });
});

step('the disk of one host is slow, and status names that host', async () => {
  const slowDown = 'strace -f -qq -o /dev/null -e trace=fdatasync -e inject=fdatasync:delay_exit=500ms';
  const tracer = three.spawn('sh', ['-c', `exec ${slowDown} -p $(pgrep -x ceph-osd)`]);
  await untilProblem(one, /pool safe: is slowed down by host web3/).finally(() => tracer.stop());
  await writer.goesOn();
});

step('the pool fills: status warns, writers wait, and go on when it is larger', async () => {
  const starts = await writer.starts();
  await createVolume(one, 'filler', { pool: 'safe', size: '8G' });
  expect(await typeOk(one, 'docker openebs status')).toMatch(
    /pool safe: holds 3.6 GiB, but its volumes may grow to/,
  );
  await runOn(one, 'filler', 'dd if=/dev/zero of=/data/first bs=4M count=540 oflag=direct');
  await untilProblem(two, /pool safe: is nearly full: \d+ % of 3.6 GiB are used/);
  await one.ok(
    'run',
    '-d',
    '--name',
    'filler',
    '-v',
    'filler:/data',
    'lab',
    'dd',
    'if=/dev/zero',
    'of=/data/second',
    'bs=4M',
    'count=230',
    'oflag=direct',
  );
  await untilProblem(two, /pool safe: is full[^]*docker openebs pool resize safe SIZE/);
  await survives(() => typeOk(three, commandsWith('pool resize').split('\n')[0]!));
  expect(await one.ok('wait', 'filler')).toBe('0');
  expect(await writer.starts()).toBe(starts);
});

step('the system disk fills: status warns, the pool goes on, and the monitor starts again', async () => {
  const fill = (leftMib: number) =>
    three.shellOk(
      `rm -f /var/lib/filler; fallocate -l $(($(stat -f -c '%a * %S' /var/lib) - (${String(leftMib)} << 20))) /var/lib/filler`,
    );
  await fill(300);
  await untilProblem(one, /the disk of \/var\/lib\/openebs on host web3 has only/);
  await three.ok('restart', 'openebs-ceph-mon');
  await untilPool(one, 'the monitor is back', ({ survivesOneMore }) => survivesOneMore);
  await survives(async () => {
    await three.shell('dd if=/dev/zero of=/var/lib/rest bs=1M');
    await sleep(20_000);
    await writer.goesOn();
    await three.shellOk('rm /var/lib/filler /var/lib/rest');
  });
});
