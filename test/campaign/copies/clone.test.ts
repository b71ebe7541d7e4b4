/** `project clone` with the real Compose: what a copy has, what it cannot reach, and what it leaves. */
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { importSoakImage } from '../../soak/image.js';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { cliFolder } from '../../support/cli.js';
import { installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { blockOf } from '../../support/pages.js';
import { leftovers, POSTGRES, PSQL } from './shop.js';

/** Answers each connection with its file and a variable. */
const WEB = `$$s = IO::Socket::INET->new(LocalPort => 80, Listen => 5, ReuseAddr => 1);
  while ($$c = $$s->accept) { <$$c>; print $$c \`cat /settings/word\`, $$ENV{PRICE}; close $$c }`;
const MAIL = `require('net').createServer((one) => { console.log('mail'); one.destroy(); }).listen(2525, () => console.log('listening'))`;
const soak = { image: 'soak', pull_policy: 'never', restart: 'always' };
const file = {
  services: {
    db: {
      ...soak,
      user: '1234',
      command: ['sh', '-ec', POSTGRES],
      stop_signal: 'SIGINT',
      volumes: ['./postgres:/data'],
      healthcheck: { test: `${PSQL} -c 'select 1'`, interval: '500ms', retries: 120 },
    },
    migrate: {
      ...soak,
      restart: 'no',
      user: '1234',
      command: ['sh', '-c', `${PSQL} -c 'create table if not exists orders (name text)'`],
      depends_on: { db: { condition: 'service_healthy' } },
    },
    web: {
      ...soak,
      container_name: 'shop-web',
      command: ['perl', '-MIO::Socket::INET', '-e', WEB],
      stop_signal: 'SIGKILL',
      environment: { PRICE: '$$5: off', VIRTUAL_HOST: 'shop.example.com' },
      labels: { 'traefik.enable': 'true', 'openebs.failover': 'false' },
      ports: ['8080:80'],
      tmpfs: ['/scratch:size=1m'],
      secrets: ['token'],
      volumes: ['./settings:/settings', '/srv/media:/media', './web.conf:/web.conf:ro', 'cache:/cache'],
      depends_on: { migrate: { condition: 'service_completed_successfully' } },
    },
    agent: idleService({ volumes: ['/var/run/docker.sock:/var/run/docker.sock'] }),
  },
  volumes: { cache: {} },
  secrets: { token: { environment: 'TOKEN' } },
};

describe.skipIf(whyNoConda !== null)(`a copy of a project${whyNoConda ? `: ${whyNoConda}` : ''}`, () => {
  let host: LabHost;
  let shop: Application;
  let before: string;
  const sql = (project: string, query: string) =>
    host.ok('exec', `${project}-db-1`, 'sh', '-c', `${PSQL} -c "${query}"`);
  const untilOrders = (project: string, orders: string) =>
    waitFor(
      `${project} has its orders`,
      async () => (await sql(project, 'select name from orders')) === orders,
      { ignoreErrors: true, timeoutMs: 60_000 },
    );
  const ask = (port: string) =>
    waitFor(
      'the web server answers',
      () => host.shellOk(`bash -c 'exec 3<>/dev/tcp/127.0.0.1/${port}; echo >&3; timeout 5 grep . <&3'`),
      { ignoreErrors: true, timeoutMs: 60_000 },
    );

  beforeAll(async () => {
    host = await startApplicationHost('copies');
    await importSoakImage(host);
    shop = new Application(host, 'shop');
    await shop.write({
      'compose.yaml': file,
      '.env': 'TOKEN=secret\n',
      'settings/word': 'old ',
      'web.conf': 'first',
    });
    await shop.run(`
      install -d -o 1234 -m 700 postgres; mkdir /srv/media; head -c 3M /dev/zero >/srv/media/film
      docker compose up -d`);
    await sql('shop', "insert into orders values ('tea')");
  }, 600_000);
  afterAll(() => host.close());
  // A test that fails must not leave its copy to the next one.
  afterEach(() => shop.try('docker openebs project rm --force staging old shop-copy'));

  it('needs volumes for the databases', async () => {
    const refused = await shop.try('docker openebs project clone');
    expect(refused.stdout).toContain('run "docker openebs project protect shop" first');
    await shop.run(`
      docker openebs project protect shop --yes -o backup=none --keep /srv/media --keep /srv/shop/settings
      printf cached | docker exec -i shop-web sh -c 'cat >/cache/file'`);
    await untilOrders('shop', 'tea');
    await shop.run(
      'docker openebs snapshot create -p shop monday; printf "new " >settings/word; printf second >web.conf',
    );
    await sql('shop', "insert into orders values ('milk')");
    before = await leftovers(shop);
  });

  it.each(['5.5.1', '2.40.1'])(
    'harms nothing, also after its own "up" by Compose %s',
    async (version) => {
      await installCompose(host, version);
      const mail = host.spawn(process.execPath, ['-e', MAIL]);
      await waitFor('the host listens', () => Promise.resolve(mail.output().includes('listening')));
      const send = (container: string, address: string, port = 2525) =>
        host.docker(
          'exec',
          container,
          'timeout',
          '2',
          'bash',
          '-c',
          `echo >/dev/tcp/${address}/${String(port)}`,
        );
      const printed = await shop.run('docker openebs project clone --as staging');
      expect(printed).toMatch(/left out +agent, because it uses \/var\/run\/docker.sock/);
      expect(printed).toMatch(/read-only +\/srv\/media/);
      const port = /127\.0\.0\.1:(\d+) -> web:80/.exec(printed)![1]!;
      const staging = new Application(host, 'staging');

      const expectIsolation = async () => {
        expect(await ask(port)).toBe('new $5: off');
        expect(await host.shellOk(`ss -Hltn sport = :${port} | awk '{ print $4 }'`)).toBe(
          `127.0.0.1:${port}`,
        );
        const addresses = await host.shellOk(
          `hostname -I; docker inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' shop-web`,
        );
        for (const address of addresses.split(/\s+/).filter((one) => one.includes('.')))
          for (const { code } of await Promise.all(
            [2525, 8080, 80].map((one) => send('staging-web-1', address, one)),
          ))
            expect(code, address).not.toBe(0);
        const bridge = `br-${await host.ok('network', 'ls', '-q', '--filter', 'name=staging_default')}`;
        expect(await host.shellOk(`cat /proc/sys/net/ipv4/conf/${bridge}/rp_filter`)).toBe('1');
        expect((await staging.try('docker compose exec web touch /media/new')).stdout).toContain('Read-only');
        const inspected = await host.ok(
          'inspect',
          '-f',
          '{{.Config.Labels}} {{.Config.Env}}',
          'staging-web-1',
        );
        expect(inspected).toContain('traefik.enable:false');
        expect(inspected).not.toMatch(/failover|VIRTUAL_HOST/);
      };
      await expectIsolation();
      await untilOrders('staging', 'tea\nmilk');
      expect(await staging.inside('web', 'cat /cache/file /web.conf /run/secrets/token')).toBe(
        'cachedsecondsecret',
      );
      await sql('staging', 'drop table orders');
      await staging.run(
        'docker compose exec web rm /cache/file; docker compose down --volumes; docker compose up -d',
      );
      await expectIsolation();
      await staging.inside('web', 'rm /settings/word');

      expect(mail.output()).not.toContain('mail');
      expect((await send('shop-web', host.address)).code).toBe(0);
      await mail.stop();
      expect(await ask('8080')).toBe('new $5: off');
      await untilOrders('shop', 'tea\nmilk');
      expect(await host.ok('exec', 'shop-web', 'cat', '/cache/file')).toBe('cached');
      expect(await shop.run('docker openebs project ls')).toMatch(
        /^staging .*running +shop \(\d+ \w+ old\)/m,
      );
      for (const command of [
        'project protect staging --yes',
        'snapshot create -p staging',
        'project clone staging',
      ])
        expect.soft((await shop.try(`docker openebs ${command}`)).stdout).toContain('staging is a copy');
      expect((await shop.try('docker openebs project rm shop --yes')).stdout).toContain('shop is no copy');
      await shop.run('docker openebs project rm staging --yes');
      expect(await leftovers(shop)).toBe(before);
    },
    600_000,
  );

  it('has the data and the files of a snapshot, and a network if the user allows it', async () => {
    const printed = await shop.run(
      'docker openebs project clone --at monday --allow-network --yes --directory /srv/then',
    );
    expect(await ask(/127\.0\.0\.1:(\d+)/.exec(printed)![1]!)).toBe('old $5: off');
    await untilOrders('shop-copy', 'tea');
    const reach = `cat /web.conf; echo >/dev/tcp/${host.address}/8080`;
    expect(await host.ok('exec', 'shop-copy-web-1', 'bash', '-ec', reach)).toBe('first');
    await shop.run('docker openebs project rm -f shop-copy');
    expect(await leftovers(shop)).toBe(before);
  });

  it('runs the commands of its page', async () => {
    await shop.run(blockOf('copies', 'project clone').replace('1h', '0s'));
    expect(await shop.run(blockOf('copies', 'compose exec').replace('/data', '/cache'))).toBe('file');
    await shop.run(`${blockOf('copies', 'project rm')} --yes`.replace('\n', ''));
    expect(await leftovers(shop)).toBe(before);
  });

  it('has the data and the files of a backup, and reads the large directory in place', async () => {
    await shop.run(`
      mkdir /var/lib/backups; docker openebs backup repo add nas /var/lib/backups
      docker openebs backup create --project shop`);
    await sql('shop', "insert into orders values ('bread')");
    const printed = await shop.run('docker openebs project clone --as old --repo nas');
    expect(printed).toMatch(/read-only +\/srv\/media/);
    await untilOrders('old', 'tea\nmilk');
    const old = new Application(host, 'old');
    await old.run('docker compose down; docker compose up -d');
    expect(await ask(/127\.0\.0\.1:(\d+)/.exec(printed)![1]!)).toBe('new $5: off');
    expect(await old.inside('web', 'cat /cache/file /web.conf /run/secrets/token')).toBe(
      'cachedsecondsecret',
    );
    await shop.run('docker openebs project rm -f old');
    expect(await leftovers(shop)).toBe(before);
    expect(await shop.run('docker openebs backup verify --project shop')).toContain('healthy: db');
  });

  it.each(['TERM', 'KILL'])('leaves nothing if its command gets SIG%s', async (signal) => {
    // This docker keeps the command waiting when the copy runs.
    const slow =
      '#!/bin/sh\n$DOCKER "$@" || exit\ncase "$*" in *" up "*) touch /run/is-up; exec sleep 60 ;; esac\n';
    await shop.write({ '/var/lib/slow/docker': slow });
    await shop.run(`
      chmod +x /var/lib/slow/docker; rm -f /run/is-up
      DOCKER=$(command -v docker) PATH=/var/lib/slow:$PATH ${cliFolder}/docker-openebs openebs project clone >/dev/null 2>&1 &
      until [ -e /run/is-up ]; do kill -0 $!; sleep 0.1; done
      kill -${signal} $!; wait $! || :`);
    await waitFor(
      'the copy is gone',
      async () => {
        expect(await leftovers(shop)).toBe(before);
        return true;
      },
      { timeoutMs: 90_000 },
    );
  });
});
