/** The blocks of two-servers.md. The host with etcd is lost and returns, and then the other one is lost. */
import { afterAll, beforeAll, expect } from 'vitest';
import { agreeing } from '../../support/applications.js';
import { type BackupServer, startSftpServer } from '../../support/backup-servers.js';
import { tokenIn, untilStatus } from '../../support/cli.js';
import { installCompose } from '../../support/compose-project.js';
import { waitFor } from '../../support/exec.js';
import { closeAll } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { blockOf } from '../../support/pages.js';
import { createVolume, runOn, startProductHost } from '../../support/product.js';
import { createSequence } from '../../support/sequence.js';
import { follow, on, SETTINGS, startShop, withOwnDirectories } from './reader.js';

const page = createSequence();
const hosts: LabHost[] = [];
let web1: LabHost;
let web2: LabHost;
let serverOfWeb1: BackupServer;
let serverOfWeb2: BackupServer;

const NTFY = 'http://127.0.0.1:8080/topic';

/** Each host has a receiver of its own at the same URL. Returns what it has got. */
async function startNtfy(host: LabHost): Promise<() => string> {
  const program = `require('http').createServer((request, response) => {
    request.on('end', () => response.end('{}')).pipe(process.stdout, { end: false });
  }).listen(8080, '127.0.0.1', () => console.log('listening'))`;
  const server = host.spawn(process.execPath, ['-e', program]);
  await waitFor('the receiver listens', () => server.output().includes('listening'));
  return () => server.output();
}

/** Runs a block that adds the repository on `other`. */
async function backUp(host: LabHost, other: LabHost, block: string) {
  const server = await startSftpServer(other);
  await host.shellOk('cat >/run/backup-key', { input: server.credentials.sshKey ?? '' });
  const script = block
    .replace(/sftp:\S+/, server.url)
    .replace('/root/', '/run/')
    .replace(/^sudo (.* protect wiki.*)$/m, (_, command: string) => `cd /srv/wiki; ${agreeing(command)}`);
  await follow(host, script);
  return server;
}

const takeOver = () => blockOf('two-servers', 'host rm').replace(/backup restore.*/, '$& --yes');

beforeAll(async () => {
  const bootScript = await withOwnDirectories();
  for (const name of ['web1', 'web2'])
    hosts.push(await startProductHost({ name, bootScript }, { ...SETTINGS, REGISTER_COMMAND: 'yes' }));
  [web1, web2] = hosts as [LabHost, LabHost];
});
afterAll(() => closeAll(hosts));

page('they join with their running projects, and back up to each other', async () => {
  await startShop(web1);
  await createVolume(web1, 'notes', { size: '100M' });
  await runOn(web1, 'notes', 'echo mine >/data/note');
  await installCompose(web2, '5.5.1');
  const file = { services: { web: { image: 'lab', volumes: ['./data:/data'] } } };
  const wiki =
    'mkdir -p /srv/wiki/data; cd /srv/wiki; cat >compose.yaml; echo home >data/pages; docker compose up -d';
  await follow(web2, wiki, /Started/, JSON.stringify(file));
  await follow(web2, `cd /srv/wiki; ${agreeing('docker openebs project protect wiki -o backup=none')}`);
  const startedAt = () => web2.ok('inspect', '--format', '{{.State.StartedAt}}', 'wiki-web-1');
  const before = await startedAt();

  const token = tokenIn(await follow(web1, blockOf('two-servers', 'cluster init')));
  await follow(web2, blockOf('two-servers', 'cluster join'), /has joined/, `${token}\n`);
  await follow(
    web2,
    "docker exec wiki-web-1 sh -c 'echo joined >>/data/pages'; cat /srv/wiki/data/pages",
    /^home\njoined$/m,
  );
  expect(await startedAt()).toBe(before);

  serverOfWeb2 = await backUp(web1, web2, blockOf('two-servers', 'repo add on-web2'));
  serverOfWeb1 = await backUp(web2, web1, blockOf('two-servers', 'repo add on-web1'));
  await follow(web2, 'docker openebs backup ls --project wiki', /on-web1/);
});

page('the second reports the loss of the first, and goes on with its project', async () => {
  await startNtfy(web1);
  const received = await startNtfy(web2);
  await follow(web2, blockOf('two-servers', 'notify add'), /^/, `${NTFY}\n`);
  const copy = 'zgrep /notifications/ /var/lib/openebs/state-backups/current-records.gz';
  await waitFor('the copy has the URL', () => web2.shellOk(copy), { ignoreErrors: true });
  await follow(web1, "docker exec shop-web-1 sh -c 'echo late >>/data/orders; sync /data/orders'");
  await web1.powerOff();
  await waitFor('the survivor names the remedy', () => received().includes('cluster recover'));
  console.log(received());

  const recover = blockOf('two-servers', 'cluster recover').trim();
  await follow(web2, `${recover} --dry-run`, /copy of the records, which is \d+ (s|min) old/);
  await follow(web2, `${recover} --yes`, /runs the new etcd/);
  await follow(web2, takeOver().replace(/sftp:\S+/, serverOfWeb2.url));
  await follow(web2, 'docker openebs backup create --project shop');
  await follow(
    web2,
    'docker exec shop-web-1 cat /data/orders; docker exec wiki-web-1 cat /data/pages',
    /^tea\nhome\njoined\n$/,
  );
});

page('the first returns with its own volumes, and keeps its old data apart', async () => {
  await web1.powerOn();
  await web1.shellOk('mkdir -p /run/sshd');
  await serverOfWeb1.start();
  const { findings } = await untilStatus(web1, 'it names its old data', (status) =>
    status.findings.some(({ todo }) => todo.includes('volume adopt')),
  );
  expect(findings.map(({ what }) => what).join()).toContain('has followed a recovery');
  await untilStatus(web1, 'its copy gets no backups', (status) =>
    JSON.stringify(status.findings).includes('the copy on host web1 gets no backups'),
  );
  await follow(web1, 'docker openebs backup create --project shop 2>&1 || true', /web2 has restored project/);
  await follow(web1, `set +e\n${blockOf('two-servers', 'compose down')}\ntrue`, /volume adopt/);
  const [, id = ''] = /volume adopt (\w+) --as/.exec(JSON.stringify(findings)) ?? [];
  await follow(web1, `docker openebs volume adopt ${id} --as old-shop`, /^old-shop$/m);
  await follow(web1, on('old-shop', 'cat /data/orders'), /^tea\nlate\n$/);
  await follow(web2, on('notes', 'cat /data/note'), /^mine$/m);
  await follow(web2, 'docker exec shop-web-1 cat /data/orders', /^tea\n$/);
  await follow(web1, 'docker openebs status || true');
});

page('the first goes on after the loss of the second', async () => {
  const copy = 'zgrep /volumes/old-shop /var/lib/openebs/state-backups/current-records.gz';
  await waitFor('its copy is current', () => web1.shellOk(copy), { ignoreErrors: true });
  await web2.powerOff();
  await follow(web1, `${blockOf('two-servers', 'cluster recover').trim()} --yes`);
  await waitFor(
    'the heartbeat has ended',
    async () => /^web2 .*unavailable/m.test(await follow(web1, 'docker openebs host ls')),
    { everyMs: 3000 },
  );
  const swapped = takeOver()
    .replace('force web1', 'force web2')
    .replace(/sftp:\S+/, serverOfWeb1.url)
    .replaceAll('on-web2', 'on-web1')
    .replaceAll('shop', 'wiki');
  await follow(web1, swapped);
  await follow(web1, 'docker exec wiki-web-1 cat /data/pages', /^home\njoined\n$/);
});
