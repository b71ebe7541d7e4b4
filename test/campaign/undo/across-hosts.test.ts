/**
 * Snapshots and rollbacks of volumes that two hosts store, and a freeze that loses everybody who knows of it.
 */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { openebsOk, withCli } from '../../support/cli.js';
import { type Cluster, startCluster, untilAlive } from '../../support/cluster.js';
import { ComposeProject } from '../../support/compose-project.js';
import { disarm, killAt, startCrashHost } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import { dataOf, expectFrozen, freezeProcesses, stopInFreeze, untilWritten } from '../../support/freezes.js';
import type { LabHost } from '../../support/lab.js';
import { cleanUp, createVolume, inside, NO_TRASH, startIdle } from '../../support/product.js';
import { inSnapshot } from '../../support/snapshots.js';

let cluster: Cluster;
/** Runs etcd. */
let main: LabHost;
/** Has fail points. */
let second: LabHost;

beforeAll(async () => {
  cluster = await startCluster(['across-main'], () => NO_TRASH, { bootScript: withCli() });
  main = cluster.hosts[0]!;
  second = await startCrashHost({ name: 'across-second', bootScript: withCli() }, ({ address }) => ({
    ...NO_TRASH,
    ETCD_ENDPOINTS: `http://${main.address}:2379`,
    TARGET_ADDRESS: address,
  }));
  await untilAlive(main, 2);
});

afterEach(async () => {
  disarm(second);
  for (const host of [main, second]) await cleanUp(host);
});

afterAll(() => Promise.all([second.close(), cluster.close()]));

const untilNothingRuns = () =>
  waitFor('no operation runs', async () => !(await openebsOk(main, 'operation ls')).includes('running'), {
    ignoreErrors: true,
  });

/** Starts a project whose container `app` has /data from this host, and /far from the other one. */
async function startProject(host: LabHost): Promise<ComposeProject> {
  const project = new ComposeProject(host, 'across');
  const volumeOn = ({ name }: LabHost, fs: string) => ({
    driver: 'openebs:latest',
    driver_opts: { node: name, size: '300M', fs },
  });
  const volumes = ['near:/data', 'far:/far'];
  project.write('docker-compose.yml', {
    version: '3',
    services: {
      app: { image: 'lab', container_name: 'app', network_mode: 'none', stop_signal: 'SIGKILL', volumes },
    },
    volumes: { near: volumeOn(host, 'ext4'), far: volumeOn(host === main ? second : main, 'xfs') },
  });
  expect(await host.compose(project.directory, 'up', '-d')).toMatchObject({ code: 0 });
  return project;
}

test('volumes of two hosts are taken at one moment, and both return although a plugin is killed between them', async () => {
  const project = await startProject(main);
  const count = 'n=0; while :; do n=$((n+1)); echo $n >> /data/n; echo $n >> /far/n; sleep 0.01; done';
  await main.ok('exec', '-d', 'app', 'sh', '-c', count);
  await inside(main, 'app', 'until [ -s /far/n ]; do sleep 0.1; done');
  await project.run('docker openebs snapshot create -p shop first --yes');
  const near = Number(await inSnapshot(main, 'shop_near@first', 'tail -1 n'));
  const far = Number(await inSnapshot(second, 'shop_far@first', 'tail -1 n'));
  expect([0, 1]).toContain(near - far);

  await killAt(second, 'before rollback switch', () =>
    project.try('docker openebs snapshot rollback -p shop first --yes'),
  );
  await untilNothingRuns();
  await project.run('docker openebs snapshot rollback -p shop first --yes');
  expect(await inside(main, 'app', 'tail -qn1 /data/n /far/n')).toBe(`${String(near)}\n${String(far)}`);
});

test('a freeze thaws without etcd when the plugin and the whole keeper are killed together', async () => {
  await createVolume(second, 'db');
  await startIdle(second, 'app', 'db');
  const { command } = await stopInFreeze(second, 'wait', 'db first');
  const [holder] = await freezeProcesses(second);
  const keeper = await second.ok('inspect', '--format', '{{.State.Pid}}', 'openebs-keeper');
  const plugin = String(await second.pluginPid());
  await second.cut();
  try {
    await second.shellOk(`kill -STOP ${plugin}; kill -9 ${holder} ${keeper} ${plugin}`);
    disarm(second);
    await untilWritten(second, 'app');
  } finally {
    await second.mend();
  }
  await command;
  await untilNothingRuns();
  await openebsOk(main, 'snapshot create db second --yes');
  expect(await inSnapshot(second, 'db@second', 'cat log')).not.toBe('');
});

test('nothing stays frozen when the asking host loses power in the freeze', async () => {
  await createVolume(second, 'db');
  await startIdle(second, 'app', 'db');
  await inside(second, 'app', 'echo kept > /data/note');
  const data = await dataOf(second, 'app');
  const { command } = await stopInFreeze(second, 'wait', 'db first', main);
  await expectFrozen(second, data);
  // This also takes etcd away.
  await main.powerOff();
  await command;
  disarm(second);
  await untilWritten(second, 'app');
  await main.powerOn();
  await cluster.startEtcd();
  await untilNothingRuns();
  await openebsOk(second, 'snapshot create db second --yes');
  expect(await inSnapshot(second, 'db@second', 'cat note')).toBe('kept');
});
