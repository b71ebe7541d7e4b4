/**
 * `project move` between two hosts, with real engines, Compose and volumes. The tests build on each other.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { clusterSocket } from '../../support/cluster-api.js';
import { installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { arm, disarm, hasFired, killAt, startCrashHost } from '../../support/crash.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { closeAll, initCluster, joinCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { askAdmin, createVolume, inside, startIdle, statusOf, untilUsable } from '../../support/product.js';

/** Each lab host has its own /var/lib. */
const DIRECTORY = '/var/lib/sites/shop';
const WRITE = 'while :; do n=$$((n+1)); echo $$n >> /data/rows; sync /data/rows; sleep 0.1; done';
const PRINT_GAPS = 'n=0; while read row; do n=$((n+1)); [ $row = $n ] || echo gap at $n; done < /data/rows';
const composeFile = {
  services: {
    db: {
      image: 'shop-db:1',
      command: ['sh', '-c', `n=$$(tail -1 /data/rows); ${WRITE}`],
      stop_signal: 'SIGKILL',
      restart: 'always',
      env_file: ['db.env'],
      secrets: ['token'],
      volumes: ['data:/data'],
    },
    web: {
      image: 'lab',
      // A test can make it fail on one host: each has its own /run/host-name.
      command: ['sh', '-c', '[ "$$(cat /host-name)" != "$$(cat /data/refused)" ] && exec sleep 10000'],
      stop_signal: 'SIGKILL',
      depends_on: ['db'],
      ports: ['8080:80'],
      volumes: ['./conf:/conf:ro', 'data:/data', '/run/host-name:/host-name:ro'],
    },
  },
  secrets: { token: { environment: 'TOKEN' } },
  volumes: { data: { driver: 'openebs', driver_opts: { size: '200M' } } },
};

const hosts: LabHost[] = [];
let one: LabHost;
let two: LabHost;

const inProject = (host: LabHost, script: string) =>
  host.shellOk(`exec 2>&1; export DOCKER_CONFIG=/run/docker-config; cd ${DIRECTORY}; ${script}`, {
    timeoutMs: LONG_WAIT_MS,
  });
const containersOn = (host: LabHost, ...flags: string[]) =>
  host.ok(
    'ps',
    ...flags,
    '--filter',
    'label=com.docker.compose.project=shop',
    '--format',
    '{{.Names}} {{.ID}}',
  );
const move = (from: LabHost, to: LabHost) =>
  from.shell(`DOCKER_CONFIG=/run/docker-config docker openebs project move shop ${to.name}`, {
    timeoutMs: LONG_WAIT_MS,
  });
const untilNothingRuns = (host: LabHost) =>
  waitFor('no operation runs', async () => !(await openebsOk(host, 'operation ls')).includes('running'), {
    ignoreErrors: true,
  });

/** Checks that one host runs the project with all its rows, and that the other has nothing of it. */
async function expectOnlyOn(host: LabHost): Promise<void> {
  const other = host === one ? two : one;
  expect((await containersOn(host)).split('\n').length).toBe(2);
  expect(await containersOn(other, '-a')).toBe('');
  expect(await other.ok('network', 'ls', '-q', '-f', 'name=shop')).toBe('');
  expect(await inside(host, 'shop-db-1', `${PRINT_GAPS}; cat /run/secrets/token; echo $WORD`)).toBe(
    'secret-word',
  );
  expect(await host.ok('inspect', '-f', '{{.HostConfig.RestartPolicy.Name}}', 'shop-db-1')).toBe('always');
  for (const each of hosts) {
    expect(await each.ok('images', '-q', 'openebs-sent')).toBe('');
    expect(await each.ok('ps', '-aq', '-f', 'name=openebs-files')).toBe('');
  }
}

beforeAll(async () => {
  if (whyNoConda !== null) return;
  for (const name of ['one', 'two']) {
    const host = await startCrashHost(
      { name, bootScript: `${withCli()}\necho ${name} > /run/host-name` },
      { CLUSTER_API: 'on' },
    );
    hosts.push(host);
    await installCompose(host, '5.5.1');
  }
  [one, two] = hosts as [LabHost, LabHost];
  await joinCluster(two, await initCluster(one, 1));
  await one.shellOk(`mkdir -p ${DIRECTORY}/conf; cd ${DIRECTORY}; cat > compose.yaml <<'END'
${JSON.stringify(composeFile)}
END
    echo TOKEN=secret- > .env; echo WORD=word > db.env; echo setting > conf/app; chmod 600 .env; chmod 750 .; chown -R 1234:5678 .
    docker run --name base lab touch /built; docker commit base shop-db:1; docker rm base`);
  await inProject(one, 'docker compose up -d; docker openebs snapshot create -p shop good --yes');
});

afterAll(() => closeAll(hosts));

const withCompose = test.skipIf(whyNoConda !== null);

withCompose('a taken port is refused while the project runs', async () => {
  const before = await containersOn(one);
  await two.ok('run', '-d', '--name', 'taker', '-p', '8080:80', 'lab', 'sleep', '1000');
  const { code, stderr } = await move(one, two);
  expect(code).toBe(1);
  expect(stderr).toEqual(
    expect.stringContaining('host two cannot publish its ports: port 8080/tcp is in use'),
  );
  expect((await openebs(two, 'project move shop two')).stderr).toContain(
    'host two cannot publish its ports: port 8080/tcp is in use',
  );
  expect(await containersOn(one)).toBe(before);
  await two.ok('rm', '-f', 'taker');
});

withCompose(
  'a project moves with its image, its files and its snapshot, and Compose has nothing to do',
  async () => {
    const rows = Number(await inside(one, 'shop-db-1', 'tail -1 /data/rows'));
    const { code, stderr } = await move(one, two);
    expect(code, stderr).toBe(0);
    await expectOnlyOn(two);
    expect(Number(await inside(two, 'shop-db-1', 'tail -1 /data/rows'))).toBeGreaterThan(rows);
    expect(await statusOf(two, 'shop_data')).toMatchObject({ host: 'two' });
    const files = 'find . -printf "%p %m %U:%G %y\\n" | sort; cat .env db.env conf/app';
    expect(await inProject(two, files)).toBe(await inProject(one, files));
    const before = await containersOn(two);
    await inProject(one, `DOCKER_HOST=${clusterSocket} docker compose up -d`);
    await inProject(two, 'docker compose up -d');
    expect(await containersOn(two)).toEqual(before);
    expect(await containersOn(one, '-a')).toBe('');
    expect(await openebsOk(one, 'project ls -q --filter host=one')).toBe('');
    await inside(two, 'shop-db-1', 'touch /data/later');
    await inProject(two, 'docker openebs snapshot rollback -p shop --at good --yes');
    expect(await inside(two, 'shop-db-1', 'ls /data')).toBe('rows');
  },
);

withCompose('a project that does not start there runs here again, in the same containers', async () => {
  await inside(two, 'shop-db-1', 'echo one > /data/refused');
  const before = await containersOn(two);
  const { code, stderr } = await move(two, one);
  expect(stderr).toMatch(
    /does not start on host one: container shop-web-1 has exited with code 1\n.*runs on host two again/,
  );
  expect(code).toBe(1);
  expect(await containersOn(two)).toEqual(before);
  await expectOnlyOn(two);
  await inside(two, 'shop-db-1', 'rm /data/refused');
  expect(stderr).toContain('bring the data back with "docker openebs project move shop two"');
  await openebsOk(two, 'project move shop two');
  expect(await statusOf(two, 'shop_data')).toMatchObject({ host: 'two', access: 'direct' });
  expect(await containersOn(two)).toBe(before);
  await expectOnlyOn(two);
});

withCompose('it also runs here again if a prune has removed its stopped containers', async () => {
  await inside(two, 'shop-db-1', 'echo one > /data/refused');
  arm(two, { action: 'wait', point: 'after project move: stopping the containers' });
  const moving = move(two, one);
  await waitFor('the containers are stopped', () => hasFired(two));
  await two.ok('system', 'prune', '-f');
  expect(await containersOn(two, '-a')).toBe('');
  disarm(two);
  expect((await moving).stderr).toMatch(/does not start on host one: .*\n.*runs on host two again/);
  await expectOnlyOn(two);
  await inside(two, 'shop-db-1', 'rm /data/refused');
});

withCompose(
  'an old host that loses its power while the project runs on the new one starts nothing',
  async () => {
    arm(two, { action: 'wait', point: 'after project move: starting the containers' });
    const moving = move(two, one).catch(() => undefined);
    await waitFor('it runs on the new host', async () => (await containersOn(one)).split('\n').length === 2);
    const since = await two.ok('inspect', '-f', '{{.State.FinishedAt}}', 'shop-db-1');
    await two.powerOff();
    await two.powerOn();
    await moving;
    await untilUsable(two);
    await untilNothingRuns(one);
    await expectOnlyOn(one);
    const starts = ['--filter', 'event=start', '--filter', 'label=com.docker.compose.project=shop'];
    expect(await two.ok('events', '--since', since, '--until', '0s', ...starts)).toBe('');
    disarm(two);
  },
);

withCompose('a move goes on after the plugin was killed between two stops', async () => {
  await killAt(one, 'after a container has stopped', () => move(one, two));
  await untilNothingRuns(one);
  await expectOnlyOn(two);
});

/** The tests from here on need none of the others. */
async function startSmallProject(name: string, service: object = {}, networks: object = {}): Promise<void> {
  const app = { image: 'lab', command: ['sleep', '10000'], stop_signal: 'SIGKILL', ...service };
  await one.shellOk(`mkdir -p /var/lib/sites/${name}/conf; cd /var/lib/sites/${name}; echo setting > conf/app
    echo '${JSON.stringify({ services: { app }, networks })}' > compose.yaml
    DOCKER_CONFIG=/run/docker-config docker compose up -d`);
}

const readByPlugin = async (host: LabHost) =>
  Number(await host.shellOk(`sed -n 's/^rchar: //p' /proc/${String(await host.pluginPid())}/io`));

const subnetOf = (host: LabHost, network: string) =>
  host.ok('network', 'inspect', '-f', '{{(index .IPAM.Config 0).Subnet}}', network);

withCompose('files go along although "compose run" has left a container on the new host', async () => {
  await startSmallProject('blog', { volumes: ['./conf:/conf:ro'] });
  const labels = ['project=blog', 'oneoff=True'].map((label) => `--label=com.docker.compose.${label}`);
  await two.ok('create', ...labels, 'lab', 'true');
  await openebsOk(one, 'project move blog two');
  expect(await inside(two, 'blog-app-1', 'ls /conf')).toBe('app');
});

withCompose('a sparse file in a build context goes along without its holes being read', async () => {
  await one.shellOk(`mkdir -p /var/lib/sites/lab/app; cd /var/lib/sites/lab/app
    echo FROM lab > Dockerfile; truncate -s 4G disk; echo end >> disk`);
  await startSmallProject('lab', { build: './app' });
  const before = await readByPlugin(one);
  await openebsOk(one, 'project move lab two');
  expect((await readByPlugin(one)) - before).toBeLessThan(2 ** 30);
  const found = await two.shellOk('cd /var/lib/sites/lab/app; stat -c %s disk; tail -c 4 disk');
  expect(found).toBe(`${String(2 ** 32 + 4)}\nend`);
});

withCompose('the new host chooses a subnet that hides none of its routes', async () => {
  // These take the subnets that networks of host two have: its engine would refuse those anyway.
  for (const name of ['first', 'second', 'third', 'fourth']) await one.ok('network', 'create', name);
  await startSmallProject('wiki');
  const subnet = await subnetOf(one, 'wiki_default');
  await two.shellOk(`ip link add office up type bridge; ip route add ${subnet} dev office metric 50`);
  await openebsOk(one, 'project move wiki two');
  expect(await subnetOf(two, 'wiki_default')).not.toBe(subnet);
});

withCompose('a subnet that the Compose file names stays', async () => {
  await startSmallProject('mail', {}, { default: { ipam: { config: [{ subnet: '10.77.0.0/24' }] } } });
  await openebsOk(two, 'project move mail two');
  expect(await subnetOf(two, 'mail_default')).toBe('10.77.0.0/24');
});

withCompose('snapshots go along although the new host cannot write the Compose file', async () => {
  await startSmallProject('chat');
  await openebsOk(one, 'snapshot create -p chat good --yes');
  await two.shellOk('mkdir -p /var/lib/sites/chat; mount -t tmpfs -o ro none /var/lib/sites/chat');
  const { code, stderr } = await openebs(one, 'project move chat two');
  await two.shellOk('umount /var/lib/sites/chat');
  await openebsOk(two, 'snapshot rollback -p chat --at good --yes');
  expect(code).toBe(1);
  expect(stderr).toEqual(expect.stringMatching(/runs on host two.*compose\.yaml/));
});

withCompose('a project keeps running on the new host while the old one cannot write', async () => {
  await startSmallProject('news');
  arm(one, { action: 'wait', point: 'after project move: starting the containers' });
  const moving = openebs(one, 'project move news two');
  await waitFor('it runs on the new host', () => hasFired(one));
  await one.shellOk('chattr +i /var/lib/openebs/projects/news');
  disarm(one);
  await waitFor('the write has failed', async () =>
    (await askAdmin(one, '/v1/operations')).includes('EPERM'),
  );
  await one.shellOk('chattr -i /var/lib/openebs/projects/news');
  expect(await moving).toMatchObject({ code: 0 });
  expect(await one.ok('ps', '-aq', '-f', 'name=news')).toBe('');
  await inside(two, 'news-app-1', 'true');
});

withCompose('--restart also restarts the containers that share a namespace with a user', async () => {
  await createVolume(one, 'keys', { size: '64M' });
  await one.ok('run', '-d', '--name', 'vpn', '--stop-timeout=0', '-v', 'keys:/data', 'lab');
  for (const [name, flag] of Object.entries({
    behind: '--network=container:vpn',
    last: '--pid=container:behind',
  }))
    await one.ok('run', '-d', '--name', name, '--stop-timeout=0', flag, 'lab', 'sleep', '10000');
  await openebsOk(one, 'volume move keys two --restart');
  expect(await inside(one, 'behind', 'cat /proc/net/dev')).toContain('eth0');
  await inside(one, 'last', 'true');
});

withCompose('a drain fails if a container that it has stopped does not start', async () => {
  await createVolume(one, 'logs', { size: '64M' });
  await one.shellOk('mkdir /var/lib/gone');
  await startIdle(one, 'logger', 'logs', '--stop-timeout=0', '--mount=type=bind,src=/var/lib/gone,dst=/gone');
  await one.shellOk('rmdir /var/lib/gone');
  const { code, stderr } = await openebs(one, 'host drain one --move --restart');
  expect(code).toBe(1);
  expect(stderr).toEqual(expect.stringContaining('container logger does not run'));
});
