/**
 * What the plugin prepares and reports before a host is lost, and what arrives on the standby. Traps 8 to 13
 * are those of docs/decisions/failover.md. The tests build on each other.
 */
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest';
import type { FailoversMessage } from '../../../src/services/failover/admin-routes.js';
import type { StandbyBundle } from '../../../src/services/failover/bundles.js';
import { readTar } from '../../../src/docker/tar.js';
import type { FailoverRecord } from '../../../src/services/failover/failover-record.js';
import type { FailoverView } from '../../../src/services/failover/view.js';
import { openebs, openebsOk, untilStatus, withCli } from '../../support/cli.js';
import { installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { arm, disarm, hasFired, killAt, startCrashHost } from '../../support/crash.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { closeAll, endOfLog, initCluster, joinCluster, waitForVoters } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { askAdmin, createVolume, inside, recordsOf, untilUsable } from '../../support/product.js';
import { followRemedy } from '../../support/remedies.js';

/** Each lab host has its own /var/lib. */
const DIRECTORY = '/var/lib/sites/site';
const BUNDLES = '/var/lib/openebs/standby';
const PASSWORD = 'correct-horse-battery';
const COMPOSE = '5.5.1';
const LABEL = '-l openebs.failover=true';
/**
 * Compose replaces only the sidecar, because the hash of its configuration contains the ID of the other
 * container.
 */
const CREATED = /(?<!sidecar-1) (Recreat|Creat)/;
const idle = { stop_signal: 'SIGKILL', restart: 'always' };
const composeFile = {
  services: {
    db: {
      ...idle,
      image: 'site-db:1',
      labels: { 'openebs.failover': 'true', 'docker-volume-backup.stop-during-backup': 'true' },
      env_file: ['db.env'],
      secrets: ['token', 'key'],
      volumes: ['data:/data'],
      networks: { back: { ipv4_address: '10.77.0.10', aliases: ['orders'] } },
    },
    sidecar: { ...idle, image: 'lab', network_mode: 'service:db', volumes_from: ['db'] },
    web: {
      ...idle,
      image: 'lab',
      depends_on: ['db'],
      ports: ['8080:80', '5353:53/udp'],
      volumes: ['./conf:/conf:ro', '/etc/passwd:/host-users:ro'],
      tmpfs: ['/cache'],
      networks: ['back', 'proxy'],
    },
  },
  networks: { back: { ipam: { config: [{ subnet: '10.77.0.0/24' }] } }, proxy: { external: true } },
  secrets: { token: { environment: 'TOKEN' }, key: { file: './key' } },
  volumes: { data: { driver: 'openebs', driver_opts: { size: '64M', node: 'three' } } },
};

const hosts: LabHost[] = [];
let one: LabHost;
let two: LabHost;
let three: LabHost;

const inProject = (host: LabHost, script: string) =>
  host.shellOk(`exec 2>&1; export DOCKER_CONFIG=/run/docker-config; cd ${DIRECTORY}; ${script}`, {
    timeoutMs: LONG_WAIT_MS,
  });
/** Makes an image that no registry and no other host has. */
const build = (image: string, version: string, label = 'built=here') =>
  one.shellOk(
    `docker run --name base --network none lab sh -c 'echo ${version} > /version'
    docker commit -c 'LABEL ${label}' -c 'CMD ["sleep", "100000"]' base ${image}; docker rm base`,
  );
const run = (host: LabHost, name: string, options: string, image = 'lab') =>
  host.shellOk(`docker run -d --name ${name} ${options} ${image}`);
const bundlesOn = (host: LabHost) => host.shellOk(`ls ${BUNDLES}/*@* 2>/dev/null || true`);
const keptImagesOn = (host: LabHost) => host.ok('images', '-q', '--no-trunc', '0.openebs/standby');

async function viewsOf(name: string): Promise<FailoverView[]> {
  const { failovers } = JSON.parse(await askAdmin(three, '/v1/failovers')) as FailoversMessage;
  return failovers.filter((view) => view.name === name);
}

/** Waits until `check` throws no failed expectation. */
const until = (what: string, check: () => Promise<unknown>) =>
  waitFor(what, () => check().then(() => true), { everyMs: 500 });

const untilView = (name: string, expected: object) =>
  until(`${name} is as expected`, async () => {
    expect(await viewsOf(name)).toMatchObject([expected]);
  });
const untilReported = (problem: RegExp) =>
  until('status reports the problem', async () => {
    expect((await openebs(three, 'status')).stdout.replaceAll(/\s+/g, ' ')).toMatch(problem);
  });
const untilStandby = (name: string, standby: string) => untilView(name, { state: 'ready', standby });
const untilNone = (name: string, ...problems: RegExp[]) =>
  untilView(name, {
    state: 'unready',
    standby: null,
    problems: problems.map((problem): unknown => expect.stringMatching(problem)),
  });

/** Runs a script, and waits until the standby has a new bundle. */
async function changeSite(host: LabHost, script: string): Promise<void> {
  await inProject(host, script);
  const content = `${await inProject(host, 'cat conf/app')}\n`;
  // A new version alone proves nothing: a plugin that has restarted also sends unchanged files again.
  await until('the standby has the change', async () => {
    const { standby, version } = (await recordsOf(three, '/openebs/failovers/site'))[0]!
      .value as FailoverRecord;
    const read = await hosts
      .find(({ name }) => name === standby)
      ?.shell(`cat ${BUNDLES}/site@${String(version)}*`);
    expect(read?.code).toBe(0);
    const { files } = JSON.parse(read!.stdout) as StandbyBundle;
    const archives = await Promise.all(files.map(({ base64 }) => readTar(Buffer.from(base64, 'base64'))));
    expect(archives.flat()).toContainEqual(expect.objectContaining({ content }));
  });
}

async function remove(host: LabHost, ...names: string[]): Promise<void> {
  await host.ok('rm', '-fv', ...names);
  await until('their records are gone', async () => {
    const keys = (await recordsOf(three, '/openebs/failovers/container.')).map(({ key }) => key);
    expect(keys.filter((key) => names.includes(key.split('.')[1]!))).toEqual([]);
  });
}

describe.skipIf(whyNoConda !== null)('three hosts', () => {
  beforeAll(async () => {
    for (const name of ['one', 'two', 'three']) {
      const settings = { NODE_ID: name, CLUSTER_API: 'on' };
      hosts.push(await startCrashHost({ name, bootScript: withCli() }, settings));
      await installCompose(hosts.at(-1)!, COMPOSE);
    }
    [one, two, three] = hosts as [LabHost, LabHost, LabHost];
    const token = await initCluster(one);
    for (const host of [two, three]) await joinCluster(host, token);
    await waitForVoters(one, 3);
    await build('site-db:1', 'first');
    await one.shellOk(`mkdir -p ${DIRECTORY}/conf; cd ${DIRECTORY}; cat > compose.yaml <<'END'
${JSON.stringify(composeFile)}
END
      echo TOKEN=token- > .env; echo PASSWORD=${PASSWORD} > db.env; printf key > key; echo old > conf/app
      chmod 600 .env; chmod 750 .; chown -R 1234:5678 .; docker network create proxy`);
    await inProject(one, 'docker compose up -d');
    await untilStandby('site', 'two');
  }, 1_200_000);

  beforeEach(({ onTestFailed }) => {
    onTestFailed(async () => {
      for (const host of hosts) console.log(`${host.name}:\n${endOfLog(host)}`);
      const others = "docker ps -a --format '{{.Names}}' | grep -Ev '^(openebs|site|far|solo)'";
      await Promise.allSettled(hosts.map((host) => host.shell(`${others} | xargs -r docker rm -f`)));
    });
  });

  afterAll(() => closeAll(hosts));

  test('`project ls` shows the standby of each project on all hosts, or why it has none', async () => {
    await run(one, 'blog-1', '--network none -l com.docker.compose.project=blog');
    const listed = await waitFor('the inventory has it', async () => {
      const text = await openebsOk(one, 'project ls');
      return text.includes('blog') ? text : undefined;
    });
    await one.ok('rm', '-f', 'blog-1');
    expect(listed).toMatch(/^site +running .* one +two$/m);
    expect(listed).toMatch(/^blog .* one +none$/m);
    expect(await openebsOk(three, 'project ls')).toMatch(/^site +running .* one +two$/m);
    await untilStatus(two, 'all is well', ({ healthy }) => healthy);
    expect(await two.ok('ps', '-aq', '-f', 'name=site')).toBe('');
  });

  test('trap 12: only the standby gets the secrets, in a file that only root can read', async () => {
    expect(await two.shellOk(`stat -c '%a %U' ${BUNDLES} $(grep -l ${PASSWORD} ${BUNDLES}/site@*)`)).toMatch(
      /^700 root(\n600 root)+$/,
    );
    const search = `grep -rlF ${PASSWORD} /var/lib/openebs --exclude=disk.img || true`;
    expect(await three.shellOk(search)).toBe('');
    const definition = '/var/lib/openebs/projects/site/definition.json';
    expect(await one.shellOk(search)).toBe(definition);
    expect(await one.shellOk(`stat -c %a ${definition}`)).toBe('600');
    for (const host of hosts) expect(host.log()).not.toContain(PASSWORD);
    expect(await two.shellOk(`ls ${DIRECTORY} 2>&1 || true`)).toContain('No such file');
  });

  test('trap 8: the standby gets an image that no registry has, also after a prune and an update', async () => {
    const imageId = () => one.ok('inspect', '-f', '{{.Id}}', 'site-db:1');
    const first = await imageId();
    expect(await keptImagesOn(two)).toContain(first);
    const prune = () => two.ok('image', 'prune', '-af', '--filter', 'label=built=here');
    expect(await prune()).not.toContain(first);
    await two.ok('rm', '-f', `openebs-standby-${first.slice('sha256:'.length).slice(0, 12)}`);
    await prune();
    await until('the image is back', async () => {
      expect(await keptImagesOn(two)).toContain(first);
    });
    await build('site-db:1', 'second');
    await inProject(one, 'docker compose up -d');
    const second = await imageId();
    await until('the standby has only the new image', async () => {
      const ids = (await keptImagesOn(two)).split('\n');
      expect(ids.includes(first)).toBe(false);
      expect(ids.includes(second)).toBe(true);
    });
    await untilStandby('site', 'two');
  });

  test('trap 9: what cannot fail over is reported when its container starts', async () => {
    await createVolume(one, 'near', { size: '64M' });
    await build('asks:1', 'third', 'openebs.failover=true');
    await one.shellOk(`mkdir /var/lib/uploads; head -c 2000000 /dev/zero > /var/lib/large
      docker create --name lender lab; echo mine > /var/lib/clash`);
    await one.ok('volume', 'create', '-o', 'type=tmpfs', '-o', 'device=tmpfs', 'scratch');
    for (const host of [two, three])
      await host.shellOk('echo other > /var/lib/clash; docker volume create scratch');
    const onBoth = (problem: RegExp) => [problem, problem];
    const cases: Record<string, [options: string, ...problems: RegExp[]]> = {
      local: ['-v plain:/data', /volume plain is a local volume: .*volume import plain/],
      anonymous: ['-v /data', /\/data of anonymous is an anonymous local volume/],
      writable: ['-v /var/lib/uploads:/data', /can write to \/var\/lib\/uploads/],
      near: ['-v near:/data', /data of volume near is only on its own host/],
      borrower: ['--volumes-from lender', /uses the container lender, which would stay behind/],
      disguised: ['-v /var/lib/docker/volumes/plain/_data:/data:ro', /has other data on another host/],
      large: ['-v /var/lib/large:/large:ro', ...onBoth(/lacks \/var\/lib\/large, which has more than 1 MiB/)],
      clash: ['-v /var/lib/clash:/clash:ro', ...onBoth(/has a different \/var\/lib\/clash/)],
      scratch: ['-v scratch:/data', ...onBoth(/has a local volume with the name scratch/)],
      typo: ['-l openebs.failover=yes', /has an invalid value: use true or false/],
    };
    for (const [name, [options]] of Object.entries(cases))
      await run(one, name, `--network none ${LABEL} ${options}`);
    await run(one, 'inherited', '--network none', 'asks:1');
    for (const [name, [, ...problems]] of Object.entries(cases)) await untilNone(name, ...problems);
    await untilNone('inherited', /does not count, because the image asks:1 has it too/);
    expect(await openebsOk(two, 'project ls')).toMatch(
      /^local \(container\) .* one +none \(cannot fail over: volume plain is a local/m,
    );
    const status = await openebs(two, 'status');
    expect(status.code).toBe(1);
    expect(status.stdout).toEqual(expect.stringMatching(/container near.*cannot fail over/));
    expect(await askAdmin(two, '/metrics')).toMatch(/^openebs_projects_failover_unready 11$/m);
    expect(await openebsOk(two, 'events --type project --action failover-unready')).toContain(
      'container.writable',
    );
    expect(one.log()).toContain('container writable cannot fail over');
    for (const host of [two, three]) expect(await bundlesOn(host)).not.toContain('container.');
    await openebsOk(one, 'volume move --restart near three');
    await untilStandby('near', 'two');
    await remove(one, 'inherited', 'lender', ...Object.keys(cases));
  });

  test('trap 10: a host that has the fixed addresses or the name is not the standby', async () => {
    await one.ok('network', 'create', '--subnet', '10.88.0.0/24', 'fixed');
    await two.ok('network', 'create', '--subnet', '10.88.0.0/16', 'wide');
    await three.ok('create', '--name', 'addressed', 'lab');
    await run(one, 'addressed', `${LABEL} --network fixed --ip 10.88.0.5`);
    await untilView('addressed', {
      standby: null,
      problems: expect.arrayContaining([
        expect.stringMatching(/host two uses the fixed addresses of network fixed for its network wide/),
        expect.stringMatching(/host three has a container/),
      ]) as unknown,
    });
    await two.ok('network', 'rm', 'wide');
    await untilStandby('addressed', 'two');
    await three.ok('rm', 'addressed');
    await remove(one, 'addressed');
  });

  test('trap 11: a standby on which the port is taken later is replaced, and loses the secrets', async () => {
    await run(one, 'published', `${LABEL} -p 9090:80`);
    await untilStandby('published', 'three');
    await run(three, 'taker', '-p 9090:80');
    await untilStandby('published', 'two');
    await until('the old standby has deleted the bundle', async () => {
      expect(await bundlesOn(three)).toBe('');
    });
    await run(two, 'taker', '-p 9090:80');
    await one.ok('restart', '-t', '0', 'published');
    await untilNone('published', /port 9090\/tcp is in use/, /port 9090\/tcp is in use/);
    for (const host of [two, three]) await host.ok('rm', '-f', 'taker');
    await remove(one, 'published');
  });

  test('trap 13: a host is not the standby of more than its free memory can take', async () => {
    const freeKiB = Number(/MemAvailable: +(\d+)/.exec(await two.shellOk('cat /proc/meminfo'))![1]);
    const options = `${LABEL} --network none --memory-reservation ${String(Math.round(freeKiB * 0.7))}k`;
    await run(one, 'big-1', options);
    await untilStandby('big-1', 'three');
    await run(one, 'big-2', options);
    await untilStandby('big-2', 'two');
    await run(one, 'big-3', options);
    await untilNone('big-3', /has less free memory/, /has less free memory/);
    await remove(one, 'big-1', 'big-2', 'big-3');
  });

  test('the standby fulfills the constraints of a container', async () => {
    await openebsOk(one, 'host label two zone=a');
    for (const zone of ['a', 'b'])
      await run(one, `zone-${zone}`, `${LABEL} --network none -l openebs.constraint=zone==${zone}`);
    await untilStandby('zone-a', 'two');
    await untilNone('zone-b', /is ruled out/, /is ruled out/);
    await remove(one, 'zone-a', 'zone-b');
  });

  test('the record follows a stop, a rename and a second host with the same name', async () => {
    await run(one, 'first', `${LABEL} --network none`);
    await untilStandby('first', 'three');
    await one.ok('rename', 'first', 'twin');
    await untilStandby('twin', 'three');
    expect(await viewsOf('first')).toEqual([]);
    await run(two, 'twin', `${LABEL} --network none`);
    await until('both are listed', async () => {
      expect(await viewsOf('twin')).toMatchObject([
        { host: 'one', state: 'ready' },
        { host: 'two', state: 'unready' },
      ]);
    });
    await one.ok('kill', 'twin');
    await untilView('twin', { host: 'two', state: 'ready', standby: 'three' });
    await two.ok('kill', 'twin');
    await untilView('twin', { host: 'two', state: 'stopped' });
    await one.ok('rm', 'twin');
    await remove(two, 'twin');
    await until('the standby has kept nothing', async () => {
      expect(await bundlesOn(three)).toBe('');
      expect(await keptImagesOn(three)).toBe('');
    });
  });

  test('a plugin that is killed after it has sent a bundle finishes the work', async () => {
    await killAt(one, 'after standby has received a bundle', () =>
      run(one, 'solo', `${LABEL} --restart always -p 7070:80 -e WORD=word`),
    );
    await untilUsable(one);
    await untilStandby('solo', 'three');
  });

  test('trap 12: a secret that Compose has copied goes along, also if its files are on another machine', async () => {
    const services = {
      app: {
        ...idle,
        image: 'lab',
        network_mode: 'none',
        secrets: ['pin'],
        labels: { 'openebs.failover': 'true', 'openebs.constraint': 'node==two' },
      },
    };
    const file = JSON.stringify({ services, secrets: { pin: { environment: 'PIN' } } });
    await inProject(
      one,
      `echo '${file}' > /run/far.yaml; PIN=4711 docker compose -f /run/far.yaml -p far up -d; rm /run/far.yaml`,
    );
    await untilStandby('far', 'two');
  });

  test('traps 8 to 11: the project arrives with its images, files, networks and ports', async () => {
    await changeSite(one, 'echo new > conf/app');
    const built = await inside(
      one,
      'site-db-1',
      'echo order > /data/orders; sync /data/orders; cat /version',
    );
    await one.shellOk('sync -f /var/lib');
    await one.powerOff();
    const problems = [expect.stringMatching(/^etcd would stop together with host/) as unknown];
    await untilView('site', { host: 'two', standby: 'three', failovers: 1, problems });
    await untilView('solo', { host: 'three', standby: 'two', failovers: 1, problems });
    expect(
      await inside(
        two,
        'site-db-1',
        'cat /version /data/orders /run/secrets/token /run/secrets/key; echo; echo $PASSWORD',
      ),
    ).toBe(`${built}\norder\ntoken-key\n${PASSWORD}`);
    expect(
      await inside(two, 'site-sidecar-1', 'cat /data/orders; grep 10.77.0.10 /proc/net/fib_trie'),
    ).toMatch(/^order\n/);
    expect(await inside(two, 'site-web-1', 'cat /conf/app')).toBe('new');
    const networks = await two.ok(
      'inspect',
      '-f',
      '{{json .NetworkSettings.Networks}}',
      'site-db-1',
      'site-web-1',
    );
    expect(networks).toMatch(/"orders".*\n.*"proxy".*"site_back"/);
    expect(await two.ok('port', 'site-web-1')).toMatch(/(?=.*:8080)(?=.*udp -> \S+:5353)/s);
    await untilView('far', { host: 'two', state: 'unready' });
    expect(await inside(two, 'far-app-1', 'cat /run/secrets/pin')).toBe('4711');
    expect(await three.ok('port', 'solo')).toContain(':7070');
    expect(await inside(three, 'solo', 'echo $WORD')).toBe('word');
    expect(await inProject(two, "stat -c '%a %u:%g' . .env")).toBe('750 1234:5678\n600 1234:5678');
    expect(await inProject(two, 'docker compose up -d')).not.toMatch(CREATED);
  });

  test('the old host becomes the standby, although the files of the project have changed since', async () => {
    await remove(three, 'solo');
    await two.ok('rm', '-f', 'far-app-1');
    await one.powerOn();
    await installCompose(one, COMPOSE);
    await untilStandby('site', 'one');
    await changeSite(two, 'echo newer > conf/app; echo MORE=more >> db.env; docker compose up -d');
    await untilStandby('site', 'one');
  });

  test('a project whose host is lost while a backup has stopped its database arrives whole, with its newest files', async () => {
    await three.shellOk('mkdir /var/lib/repository');
    await openebsOk(three, 'backup repo add near /var/lib/repository');
    arm(two, { action: 'wait', point: 'before container start', hit: 1 });
    const backup = three.spawn('docker', ['openebs', 'backup', 'create', 'site_data']);
    await waitFor(
      'the database is stopped',
      async () => (await two.ok('ps', '-q', '-f', 'name=site-db')) === '',
    );
    await changeSite(two, 'echo newest > conf/app; docker kill -s CONT site-web-1');
    await backup.stop();
    await two.powerOff();
    await untilView('site', { host: 'one', standby: 'three', failovers: 2 });
    expect(await inside(one, 'site-db-1', 'cat /data/orders; echo $MORE')).toBe('order\nmore');
    expect(await inside(one, 'site-web-1', 'cat /conf/app')).toBe('newest');
    expect(await inProject(one, 'docker compose up -d')).not.toMatch(CREATED);
  });

  test('status reports a file of which the standby has its own version', async () => {
    await two.powerOn();
    await installCompose(two, COMPOSE);
    await untilStandby('site', 'two');
    await inProject(two, 'echo MINE=1 >> db.env');
    await inProject(one, 'docker kill -s CONT site-web-1');
    await untilReported(/its standby two has another version of \S+db\.env/);
    await inProject(two, 'rm db.env');
  });

  test('a project whose host is lost during an update is reported, and a command starts its former version', async () => {
    arm(one, { action: 'wait', point: 'after standby has received a bundle' });
    await inProject(one, 'echo MORE=updated >> db.env; docker compose up -d');
    await waitFor('the update is on its way', () => Promise.resolve(hasFired(one)));
    await one.powerOff();
    disarm(one);
    await untilReported(/is down: host one was lost during its update/);
    const printed = await followRemedy([three], 'failover-not-automatic');
    expect(printed).toMatch(/has a former version of site, which it has received .* ago/);
    await untilView('site', { host: 'two', standby: 'three', failovers: 3 });
    expect(await inside(two, 'site-db-1', 'cat /data/orders; echo $MORE')).toBe('order\nmore');
  });

  test('nothing stays on any host after `compose down`', async () => {
    await one.powerOn();
    await untilStandby('site', 'one');
    await inProject(two, 'docker compose down');
    await until('nothing is left', async () => {
      expect(await recordsOf(three, '/openebs/failovers/')).toEqual([]);
      for (const host of hosts) {
        expect(await bundlesOn(host)).toBe('');
        expect(await keptImagesOn(host)).toBe('');
      }
    });
  });
});
