/**
 * What docs/monitoring.md promises, with a real Prometheus, two hosts and Ceph. The cases build on each
 * other.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { addLocalRepository, backUp } from '../../support/backups.js';
import { installCephClient } from '../../support/ceph-client.js';
import { addCephPool, type LabCeph, startCeph } from '../../support/ceph.js';
import { openebsOk, untilStatus, withCli } from '../../support/cli.js';
import { execOk, waitFor } from '../../support/exec.js';
import { closeAll, initCluster, joinCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
  inside,
  runOn,
  startIdle,
  startProductHost,
  untilUsable,
} from '../../support/product.js';

const examples = resolve(import.meta.dirname, '../../../docs/examples');
const rules = join(examples, 'prometheus-alerts.yml');
const settings = { METRICS_LISTEN: '0.0.0.0:9465' };

interface Dashboard {
  readonly panels: readonly { readonly targets: readonly { readonly expr: string }[] }[];
}
type Labels = Readonly<Record<string, string>>;

let ceph: LabCeph;
/** Runs the only member of etcd. */
let one: LabHost;
/** Runs Prometheus. */
let two: LabHost;

beforeAll(async () => {
  [ceph, one, two] = await Promise.all([
    startCeph(),
    startProductHost({ name: 'one', bootScript: withCli() }, settings),
    startProductHost({ name: 'two', bootScript: withCli() }, settings),
  ]);
  await joinCluster(two, await initCluster(one, 1));
  await Promise.all([one, two].map(installCephClient));
  await addCephPool(ceph, [one, two]);
  await createVolume(one, 'db', { size: '32M' });
  await createVolume(two, 'logs', { size: '32M' });
  await startIdle(one, 'user', 'db');
  await openebsOk(one, 'snapshot create db');
  await addLocalRepository(one);
  await backUp(one, 'db');
  await startPrometheus();
});

afterAll(async () => {
  await closeAll([one, two]);
  await ceph.close();
});

async function startPrometheus(): Promise<void> {
  const targets = [one, two].map(({ address, name }) => ({
    targets: [`${address}:9465`],
    labels: { instance: name },
  }));
  const config = {
    // The shortest interval that keeps the default timeout of a scrape.
    global: { scrape_interval: '10s', evaluation_interval: '1s' },
    rule_files: [rules],
    scrape_configs: [{ job_name: 'openebs', static_configs: targets }],
  };
  writeFileSync(join(two.run, 'prometheus.yml'), JSON.stringify(config));
  const server = two.spawn('prometheus', [
    '--config.file=/run/prometheus.yml',
    '--storage.tsdb.path=/run/prometheus',
  ]);
  await waitFor('Prometheus is ready', () => Promise.resolve(server.output().includes('Server is ready')));
}

async function query(input: string): Promise<Labels[]> {
  const answer = await two.shellOk(
    'curl -sS --fail-with-body --data-urlencode query@- http://127.0.0.1:9090/api/v1/query',
    { input },
  );
  const { data } = JSON.parse(answer) as { data: { result: { metric: Labels }[] } };
  return data.result.map(({ metric }) => metric);
}

const untilData = (expression: string) =>
  waitFor(`${expression} returns data`, async () => (await query(expression)).length > 0, { everyMs: 1000 });

/** A pending alert counts: promtool tests the delays. */
const untilAlert = (name: string, labels: string) =>
  untilData(`ALERTS{alertname="OpenEBS${name}", ${labels}}`);

test('each alert passes its test with promtool', async () => {
  const tests = join(examples, 'prometheus-alerts.test.yml');
  await execOk('promtool', ['test', 'rules', tests]);
  const alertsIn = (file: string) => new Set(readFileSync(file, 'utf8').match(/OpenEBS\w+/g));
  expect(alertsIn(tests)).toEqual(alertsIn(rules));
});

test('each query of the dashboard and each metric of the rules returns data', async () => {
  const dashboard = readFileSync(join(examples, 'grafana-dashboard.json'), 'utf8');
  const queries = (JSON.parse(dashboard) as Dashboard).panels
    .flatMap(({ targets }) => targets)
    .map(({ expr }) => expr.replaceAll('$job', 'openebs').replaceAll('$__rate_interval', '1m'));
  const metrics = new Set((readFileSync(rules, 'utf8') + dashboard).match(/openebs_\w+/g));
  // That pool needs three hosts. replication/faults.test.ts reads its metric.
  metrics.delete('openebs_replicated_pool_copies');
  expect(Math.min(queries.length, metrics.size)).toBeGreaterThan(15);
  for (const expression of [...queries, ...metrics]) await untilData(expression);
});

test('a healthy cluster has no alert', async () => {
  // The free space of a pool depends on the disk of this machine.
  await untilData('absent(ALERTS{alertname!="OpenEBSPoolNearlyFull"})');
});

test('a full volume and a stopped plugin raise their alerts', async () => {
  await inside(one, 'user', '! cat /dev/zero >/data/fill; sync /data/fill');
  await disablePlugin(two);
  await untilAlert('VolumeNearlyFull', 'volume="db"');
  await untilAlert('VolumeFull', 'volume="db"');
  await untilAlert('VolumeUnavailable', 'volume="logs"');
  await untilAlert('HostUnavailable', 'host="two"');
  await untilAlert('MetricsMissing', 'instance="two"');
});

test('a taken port is reported, harms no volume, and opens when it is free', async () => {
  const listen =
    "require('net').createServer((c) => c.destroy()).listen(9465, '0.0.0.0', () => console.log('listening'))";
  const other = two.spawn(process.execPath, ['-e', listen]);
  await waitFor('another program listens', () => Promise.resolve(other.output().includes('listening')));
  await two.ok('plugin', 'enable', 'openebs');
  await untilUsable(two);
  await untilStatus(two, 'the port is reported', ({ findings }) =>
    findings.some(({ object, what }) => object === 'port for metrics' && what.includes('EADDRINUSE')),
  );
  expect(await runOn(two, 'logs', 'echo works >/data/file; cat /data/file')).toBe('works');
  await other.stop();
  await untilData('openebs_healthy{instance="two"} == 1');
});

test('each scrape succeeds while etcd and Ceph are down', async () => {
  await untilData('openebs_ceph_pool_healthy{instance="two"} == 1');
  const began = Date.now();
  await Promise.all([one.powerOff(), ceph.cut(two)]);
  await untilAlert('NoQuorum', 'instance="two"');
  await untilAlert('CephPoolUnhealthy', 'instance="two"');
  expect(await query(`min_over_time(up{instance="two"}[${String(Date.now() - began)}ms]) == 1`)).toHaveLength(
    1,
  );
});
