/**
 * Root on a host destroys all that it can reach. The commands of docs/ransomware.md bring the application
 * back on a new host, from a real append-only server.
 */
import { dirname } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { BackupMessage } from '../../../src/services/backups/admin-routes.js';
import { Application, applicationHost, idleService } from '../../support/applications.js';
import { plainRestic, rcloneProgram } from '../../support/backup-servers.js';
import { whyNoConda } from '../../support/conda.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { type LabHost, type LabProcess, startLabHost } from '../../support/lab.js';
import { blockOf } from '../../support/pages.js';

const SNAPSHOTS = '/srv/vault/shop/snapshots';
const RESTIC = `restic() { ${plainRestic} --no-cache "$@"; }`;
/** Answers each client with the orders and a picture, by this machine's Perl. Compose reads `$$` as `$`. */
const SERVER = `my $$server = IO::Socket::INET->new(LocalPort => 8080, Listen => 5, ReuseAddr => 1) or die;
  while (my $$client = $$server->accept) { print $$client qx(cat /data/orders /media/picture) }`;
const web = idleService({
  command: ['perl', '-MIO::Socket::INET', '-e', SERVER],
  network_mode: 'host',
  volumes: ['./data:/data', './media:/media', '/usr:/usr:ro'],
});

/** The machine outside the cluster. */
class Vault {
  readonly host: LabHost;
  #service: LabProcess | undefined;

  constructor(host: LabHost) {
    this.host = host;
  }

  /** Its standard output also has the errors. */
  run(script: string): Promise<string> {
    return this.host.shellOk(`exec 2>&1; set -e; cd /srv; ${RESTIC}\n${script}`, { timeoutMs: LONG_WAIT_MS });
  }

  async start(secret: string): Promise<void> {
    const path = `PATH=${dirname(await rcloneProgram())}:$PATH HOME=/srv`;
    const command = blockOf('ransomware', 'rclone serve').replace('rclone', 'exec rclone');
    await this.run(`echo ${secret} > secret`);
    this.#service = this.host.spawn('bash', ['-ec', `cd /srv; export ${path}; ${command}`]);
    await waitFor('the server listens', async () => (await this.run("ss -Hltn 'sport = :8000'")) !== '');
  }

  async stop(): Promise<void> {
    await this.#service?.stop();
  }

  /** A block of the page, for this server and without a terminal. */
  adapt(block: string): string {
    return block
      .replace('vault.example.com', this.host.address)
      .replace(/project protect shop|backup restore/, '$& --yes');
  }
}

/** What root on the host has from the record of the repository. */
function loginOf(vault: Vault, password: string): string {
  return `${RESTIC}; url=http://shop:first@${vault.host.address}:8000/shop
    export RESTIC_REPOSITORY=rest:$url RESTIC_PASSWORD='${password}'
    send() { curl -s --noproxy '*' -o /dev/null -w '%{http_code}\\n' "$@"; }`;
}

async function backupsOf(shop: Application, words: string): Promise<BackupMessage[]> {
  const lines = (await shop.run(`docker openebs backup ls ${words} --format json`)).split('\n');
  return lines.filter((line) => line.startsWith('{')).map((line) => JSON.parse(line) as BackupMessage);
}

/** A schedule whose removals the server refuses succeeds, and `status` shows that without an alarm. */
async function expectRefusalIsShown(shop: Application, login: string): Promise<void> {
  await shop.run('docker volume create -d openebs -o size=64M notes; docker openebs backup create notes');
  const { lineage } = (await backupsOf(shop, 'notes'))[0]!;
  const tags = `openebs,type=volume,kind=schedule,periods=daily,run=old,lineage=${lineage},source=${lineage}`;
  await shop.run(`${login}
    restic backup -q --host notes --tag ${tags} --time '2020-01-01 00:00:00' /dev/null
    docker openebs volume update notes -o backup=daily:1`);
  await waitFor(
    'status names the repository',
    async () => /append-only:? +vault has \d+ backups/.test((await shop.try('docker openebs status')).stdout),
    { timeoutMs: LONG_WAIT_MS, everyMs: 2000 },
  );
  expect(await backupsOf(shop, 'notes')).toHaveLength(3);
  const status = await shop.try('docker openebs status');
  expect(status.code, status.stdout).toBe(0);
}

/** Tries to delete and overwrite each file, and then adds what could hide or displace the backups. */
async function attack(shop: Application, login: string, real: readonly BackupMessage[]): Promise<void> {
  const answers = await shop.run(`${login}
    for file in config $(for kind in keys index snapshots; do restic list $kind | sed "s|^|$kind/|"; done) $(restic list packs | sed 's|^|data/|'); do
      send -X DELETE $url/$file; send -d encrypted $url/$file
    done`);
  expect(new Set(answers.split('\n'))).toEqual(new Set(['403']));
  await shop.inside('web', 'echo encrypted | tee /data/orders > /media/picture');
  const copies = real.map(({ lineage, name, run, source = '', type }) => {
    const tags = `openebs,type=${type},kind=manual,project=shop,run=${run},lineage=${lineage},source=${source}`;
    const host = type === 'volume' ? name : `${type}-${name}`;
    return `restic backup -q --host ${host} --tag ${tags} --time '2099-01-01 00:00:00' /dev/null`;
  });
  const marks = real.map(({ id }) => `incomplete=${id}`).join();
  await shop.run(`${login}
    docker openebs backup create --project shop
    ${copies.join('\n')}
    restic rewrite -q --new-time '2099-01-01 00:00:00' ${real.map(({ id }) => id).join(' ')}
    restic backup -q --host _incomplete --tag openebs,${marks} /dev/null
    long=$(head -c 100000 /dev/zero | tr '\\0' x)
    restic backup -q --tag openebs $(for n in $(seq 12); do echo --tag $n$long; done) /dev/null
    restic --limit-download 1 check --read-data >/dev/null 2>&1 &
    until [ -n "$(restic --no-lock list locks)" ]; do sleep 0.2; done
    kill -9 $(pgrep -P $!) $! 2>/dev/null || true
    for kind in snapshots index keys; do send -d garbage $url/$kind/$(printf garbage | sha256sum | cut -c1-64); done`);
}

async function expectShopAnswers(shop: Application): Promise<void> {
  await waitFor('the shop listens', async () => (await shop.run("ss -Hltn 'sport = :8080'")) !== '');
  expect(await shop.run("bash -c 'cat </dev/tcp/127.0.0.1/8080'")).toBe('tea\nteapot');
}

it('brings a project back after root has attacked its backups', { timeout: 1_200_000 }, async ({ skip }) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const bootScript = 'mount -t tmpfs -o mode=755 srv /srv';
  const [server, web1] = await Promise.all([
    startLabHost({ name: 'vault', images: false, bootScript }),
    applicationHost('web1'),
  ]);
  onTestFinished(() => server.close());
  const vault = new Vault(server);
  await vault.start('first');
  const shop = new Application(web1, 'shop');
  await shop.write({
    'compose.yaml': { services: { web } },
    'data/orders': 'tea\n',
    'media/picture': 'teapot\n',
  });
  const protect = vault.adapt(blockOf('ransomware', 'project protect')).replace('--yes', '$& --keep ./media');
  const printed = await shop.run(`docker compose up -d; cd /run; echo first > secret\n${protect}`);
  const password = /^Password: (\S+)$/m.exec(printed)![1]!;
  await vault.run(`echo '${password}' > password`);
  const login = loginOf(vault, password);
  const real = await waitFor(
    'the schedule has backed up the project',
    async () => {
      const backups = await backupsOf(shop, '--project shop --all');
      return backups.some(({ type }) => type === 'project') && backups;
    },
    { timeoutMs: LONG_WAIT_MS, everyMs: 2000 },
  );
  expect(real.map(({ type }) => type)).toEqual(['volume', 'directory', 'directory', 'project']);
  await expectRefusalIsShown(shop, login);

  const breakIn = await vault.run("date '+%F %T.%N'");
  await attack(shop, login, real);
  await web1.powerOff();

  await vault.stop();
  await vault.start('second');
  await vault.run(blockOf('ransomware', 'newermt').replace('2027-01-31 22:00', breakIn));
  const restored = new Application(await applicationHost('new'), 'shop');
  await restored.run(`cd /run; rmdir /srv/shop; echo second > secret; echo '${password}' > password
    ${vault.adapt(blockOf('ransomware', 'restore --all'))}`);
  await expectShopAnswers(restored);
  await restored.run('docker openebs backup create --project shop');

  // restic itself cannot read a repository with a forged key or index. All other files stay.
  const expire = blockOf('ransomware', 'keep-within');
  const before = await vault.run(`ls ${SNAPSHOTS}`);
  await expect(vault.run(expire)).rejects.toThrow();
  expect(await vault.run(`ls ${SNAPSHOTS}`)).toBe(before);
  const garbage = '$(printf garbage | sha256sum | cut -c1-64)';
  await vault.run(`cd vault/shop; rm keys/${garbage} index/${garbage}; [ -n "$(ls locks)" ]`);
  await restored.inside('web', 'rm /data/orders /media/picture');
  await restored.run(`docker compose down
    docker openebs backup repo update vault --url rest:http://${server.address}:8000/shop`);
  const idsOf = (backups: readonly BackupMessage[]) => backups.map(({ id }) => id);
  expect(idsOf(await backupsOf(restored, '--project shop')).filter((id) => idsOf(real).includes(id))).toEqual(
    [],
  );
  const files = real.at(-1)!.id.slice(0, 8);
  const byId = await restored.run(vault.adapt(blockOf('ransomware', '--at ID')).replace('ID', files));
  for (const { id } of real)
    expect(byId).toMatch(new RegExp(`^${id.slice(0, 8)} .*marked as incomplete`, 'm'));
  await restored.run('docker compose up -d');
  await expectShopAnswers(restored);

  // The forged backups of the future make no real one expire.
  await vault.stop();
  const local = 'export RESTIC_REPOSITORY=/srv/vault/shop RESTIC_PASSWORD_FILE=./password';
  await vault.run(`${local}; rm ${SNAPSHOTS}/${garbage}; restic unlock --remove-all
    restic backup -q --host notes /dev/null`);
  expect(await vault.run(expire)).toContain('remove 1 snapshots');
  expect((await vault.run(`ls ${SNAPSHOTS}`)).split('\n')).toEqual(expect.arrayContaining(idsOf(real)));
});
