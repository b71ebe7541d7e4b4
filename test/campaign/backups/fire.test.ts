/**
 * All hosts burn under a running PostgreSQL project. The commands of docs/restore.md alone bring it back on a
 * new host.
 */
import { expect, it, onTestFinished } from 'vitest';
import { importSoakImage, postgresPrograms as bin } from '../../soak/image.js';
import { addRepository, plainRestic, startS3Server } from '../../support/backup-servers.js';
import { openebsOk, withCli } from '../../support/cli.js';
import { installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { initCluster, joinCluster } from '../../support/forming.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import { blockOf } from '../../support/pages.js';
import { checkedBalances, countTransactions, pgbench } from '../../support/pgbench.js';
import { inside, runOn, startProductHost, statusOf } from '../../support/product.js';

const DB = 'shop-db-1';
const server = `
  [ -s /data/PG_VERSION ] || ${bin}/initdb -D /data --data-checksums --no-locale --no-sync --auth=trust
  exec ${bin}/postgres -D /data -c jit=off -c listen_addresses= -c unix_socket_directories=/tmp -c shared_buffers=16MB -c max_wal_size=64MB`;
const owner = { uid: '1234', gid: '1234', mode: '0700' };
const composeFile = {
  services: {
    db: {
      image: 'soak',
      pull_policy: 'never',
      network_mode: 'none',
      init: true,
      user: '1234',
      environment: { SHOP: '${SHOP_NAME:?}' },
      command: ['sh', '-ec', server],
      volumes: ['data:/data', 'uploads:/uploads'],
    },
  },
  volumes: {
    data: { driver: 'openebs', driver_opts: { size: '400M', ...owner } },
    uploads: { driver: 'openebs', driver_opts: { size: '100M', node: 'web2', ...owner } },
  },
};

/** Each host has a `/srv` of its own, which is lost with it. */
async function startHost(name: string): Promise<LabHost> {
  const host = await startProductHost({
    name,
    bootScript: `${withCli()}\nmount -t tmpfs -o mode=755 srv /srv`,
  });
  onTestFinished(() => host.close());
  return host;
}

function run(host: LabHost, script: string, input = ''): Promise<string> {
  const start = 'exec 2>&1; set -e; export DOCKER_CONFIG=/run/docker-config; cd /run';
  return host.shellOk(`${start}\n${script.replaceAll('sudo ', '')}`, { input, timeoutMs: LONG_WAIT_MS });
}

function untilDatabaseAnswers(host: LabHost): Promise<unknown> {
  const answers = async () => (await host.docker('exec', DB, `${bin}/pg_isready`, '-h', '/tmp')).code === 0;
  return waitFor('the database answers', answers, { timeoutMs: LONG_WAIT_MS });
}

it(
  'brings a project back on a new host, with only the repository',
  { timeout: 1_200_000 },
  async ({ skip }) => {
    if (whyNoConda !== null) skip(whyNoConda);
    const [outside, web1, web2] = await Promise.all([
      startLabHost({ name: 'outside', images: false }),
      startHost('web1'),
      startHost('web2'),
    ]);
    onTestFinished(() => outside.close());
    const [s3] = await Promise.all([
      startS3Server(outside),
      initCluster(web1).then((token) => joinCluster(web2, token)),
      installCompose(web1, '5.5.1'),
      importSoakImage(web1),
    ]);
    const password = await addRepository(web1, 'cloud', s3);
    await run(web2, 'docker volume create -d openebs -o size=100M notes');
    await runOn(web2, 'notes', 'echo kept > /data/note');
    await openebsOk(web2, 'backup create notes');
    const write =
      'mkdir /srv/shop; cd /srv/shop; cat > compose.yaml; echo SHOP_NAME=corner > .env; chmod 600 .env';
    await run(web1, `${write}; docker compose up -d`, JSON.stringify(composeFile));
    await untilDatabaseAnswers(web1);
    await inside(web1, DB, 'echo picture > /uploads/first');
    await pgbench(web1, DB, '-i -q -s 1');
    const load = pgbench(web1, DB, '-n -c 2 -R 50 -T 900').catch(() => 'burnt');
    await waitFor('pgbench makes progress', async () => (await countTransactions(web1, DB)) >= 100);
    const committed = await countTransactions(web1, DB);
    await openebsOk(web1, 'backup create --project shop');

    await Promise.all([web1, web2].map((host) => host.powerOff().then(() => host.close())));
    expect(await load).toBe('burnt');

    const host = await startHost('new');
    await Promise.all([installCompose(host, '5.5.1'), importSoakImage(host)]);
    const { user = '', secret = '' } = s3.credentials;
    await run(host, 'cat > password', password);
    await run(host, 'cat > secret-key', secret);
    const page = blockOf('restore', 'restore --all')
      .replace('s3:https://s3.example.com/bucket', s3.url)
      .replace('ACCESS_KEY_ID', user)
      .replace('--all', '--all --yes');
    const printed = await run(host, page);
    expect(printed).toContain('to start project shop: cd /srv/shop && docker compose up -d');
    // Compose takes the volumes for its own.
    expect(printed).not.toMatch(/already exists|recreate|not restored/i);
    await untilDatabaseAnswers(host);
    const balances = await checkedBalances(host, DB);
    expect(balances).toEqual(Array(4).fill(balances[0]));
    expect(await countTransactions(host, DB)).toBeGreaterThanOrEqual(committed);
    expect(await inside(host, DB, 'echo $SHOP; cat /uploads/first')).toBe('corner\npicture');
    expect(await runOn(host, 'notes', 'cat /data/note')).toBe('kept');
    expect(await run(host, 'stat -c %a /srv/shop/.env')).toBe('600');
    expect(await statusOf(host, 'shop_data')).toMatchObject({ sizeBytes: 400 * 2 ** 20, state: 'ready' });
    const options = await host.ok('volume', 'inspect', '-f', '{{json .Options}}', 'shop_uploads');
    expect(JSON.parse(options)).toEqual(composeFile.volumes.uploads.driver_opts);

    await inside(host, DB, 'rm /uploads/first');
    await run(
      host,
      `cd /srv/shop; echo SHOP_NAME=other > .env\n${blockOf('restore', '--files replace').replace('--project', '--yes --project')}`,
    );
    expect(await inside(host, DB, 'echo $SHOP; cat /uploads/first')).toBe('corner\npicture');

    const login = `AWS_ACCESS_KEY_ID=${user} AWS_SECRET_ACCESS_KEY='${secret}' RESTIC_PASSWORD_FILE=/run/password`;
    const restic = `export ${login} RESTIC_REPOSITORY=${s3.url}; restic() { ${plainRestic} --no-cache "$@"; }`;
    expect(await run(host, `${restic}; cd /var/lib\n${blockOf('restore', 'restic snapshots')}`)).toContain(
      '"size": "400 MiB"',
    );
    expect(await run(host, 'cd /var/lib; cat data/PG_VERSION files/srv/shop/.env')).toBe(
      '17\nSHOP_NAME=corner',
    );
  },
);
