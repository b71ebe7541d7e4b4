/**
 * By the pages alone: a web application and its PostgreSQL are two projects on different hosts, behind
 * Traefik and keepalived. A client writes an order twice a second, and the hosts fail.
 */
import { afterAll, beforeAll, expect } from 'vitest';
import { importDebianImage, importSoakImage, postgresPrograms as bin } from '../../soak/image.js';
import { Application } from '../../support/applications.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { type LabHost, type LabProcess, startLabHost } from '../../support/lab.js';
import { createNetworkLab, installTraefik, withLabAddresses } from '../../support/network-lab.js';
import { DATABASE } from '../../support/order-lab.js';
import { blockOf, exampleOf } from '../../support/pages.js';
import { commandsWith, type, typeOk } from '../../support/replicated-pool.js';
import { createSequence } from '../../support/sequence.js';

const lab = createNetworkLab();
let client: LabHost;
let orders: LabProcess;

/** Answers `/` with the number of a new order, and `/all` with those of all. */
const SHOP = String.raw`
  use IO::Socket::INET;
  $SIG{CHLD} = "IGNORE";
  my $listener = IO::Socket::INET->new(LocalPort => 80, Listen => 99, ReuseAddr => 1) or die;
  while (1) {
    my $client = $listener->accept or next;
    next if fork;
    my $sql = <$client> =~ /all/ ? "select id from orders" : "insert into orders default values returning id";
    while (<$client>) { last if /^\r?$/ }
    my $text = qx{PGCONNECT_TIMEOUT=2 timeout 20 ${bin}/psql -h db -U user -d postgres -qtAc "$sql"};
    syswrite($client, "HTTP/1.0 200 OK\r\n\r\n$text");
    exit;
  }`;
const CURL = "curl --silent --fail --noproxy '*' -H 'Host: shop.example.com' http://10.99.0.100";

/** Gives the service of a page another program, and a restart policy. */
function running(file: string, command: readonly string[], ...more: string[]): string {
  const lines = [
    'image: soak',
    'restart: always',
    'stop_signal: SIGKILL',
    `command: ${JSON.stringify(command).replaceAll('$', '$$$$')}`,
    ...more,
  ];
  return file.replace(/image: \S+/, () => lines.join('\n    '));
}

/** Returns the confirmed orders, each with the second of its answer. */
function confirmed(): { readonly id: string; readonly second: number }[] {
  return Array.from(orders.output().matchAll(/^([\d.]+) (\d+)$/gm), ([, second, id = '']) => ({
    id,
    second: Number(second),
  }));
}

async function untilAnswers(): Promise<void> {
  const before = confirmed().length;
  await waitFor('the client gets answers', () => confirmed().length > before + 6, {
    timeoutMs: LONG_WAIT_MS,
  });
}

async function untilWell(): Promise<void> {
  const isWell = async () => {
    const { code, stdout } = await type(lab.host(1), 'docker openebs status && docker openebs project ls');
    expect(code, stdout).toBe(0);
    expect(stdout.match(/^(orders|shop) .* web\d +web\d$/gm), stdout).toHaveLength(2);
    return true;
  };
  await waitFor('all is well', isWell, { timeoutMs: LONG_WAIT_MS, everyMs: 3000 });
}

/**
 * Runs a fault, and prints the longest time without an answer. Afterwards the database has each confirmed
 * order.
 */
async function survives(what: string, fault: () => Promise<unknown>): Promise<void> {
  const first = confirmed().length - 1;
  await fault();
  await untilWell();
  await untilAnswers();
  const all = confirmed();
  const seconds = all.slice(first).map(({ second }) => second);
  const longest = Math.max(...seconds.slice(1).map((second, index) => second - seconds[index]!));
  console.log(`${what}: no answer for ${longest.toFixed(1)} s`);
  const ids = all.map(({ id }) => id);
  expect(new Set(ids).size).toBe(ids.length);
  const stored = (await client.shellOk(`${CURL}/all`)).split('\n');
  expect(ids.filter((id) => !stored.includes(id))).toEqual([]);
}

beforeAll(async () => {
  [client] = await Promise.all([startLabHost({ name: 'client' }), lab.form()]);
  const [one, two] = [lab.host(1), lab.host(2)];
  await Promise.all([
    typeOk(
      one,
      `set -e; ${commandsWith('pool create').split('\n')[0]!}; ${blockOf('proxies#one-traefik-for-all-hosts', 'network create').trim()} --yes`,
    ),
    ...[one, two].map(importSoakImage),
    ...lab.hosts.map(installTraefik),
  ]);
  for (const host of lab.hosts)
    await importDebianImage(host, 'keepalived', 'keepalived,curl,base-files,dash,coreutils');
  const edge = withLabAddresses(exampleOf('edge-traefik.yaml')).replace(
    /build:[^]*? curl\n/,
    'image: keepalived\n',
  );
  const database = running(
    blockOf('networks', 'POSTGRES'),
    ['sh', '-ec', DATABASE],
    "user: '1234'",
    "volumes: ['./postgres:/data']",
  );
  await Promise.all([
    ...lab.hosts.map(async (host) => {
      await typeOk(host, blockOf('proxies#one-traefik-for-all-hosts', 'traefik.json'));
      await new Application(host, 'edge').write({ 'compose.yaml': edge });
      await new Application(host, 'edge').run('docker compose up -d');
    }),
    new Application(one, 'orders').write({ 'compose.yaml': database }),
    new Application(two, 'shop').write({
      'compose.yaml': running(blockOf('proxies#one-traefik-for-all-hosts', 'image: nginx'), [
        'perl',
        '-e',
        SHOP,
      ]),
    }),
  ]);
  await new Application(one, 'orders').run(`
    install -d -o 1234 -m 700 postgres; docker compose up -d
    until docker compose exec db ${bin}/psql -h /tmp -d postgres -c 'create table orders (id serial)'; do sleep 1; done`);
  await new Application(two, 'shop').run('docker compose up -d');
  await Promise.all(
    [one, two].map((host) =>
      typeOk(
        host,
        `docker openebs project protect ${host === one ? 'orders' : 'shop'} --pool safe -o backup=none --yes`,
      ),
    ),
  );
  orders = client.spawn('sh', [
    '-c',
    `while :; do (id=$(${CURL}/ --max-time 2) && echo "$(cut -d' ' -f1 /proc/uptime) $id") & sleep 0.5; done`,
  ]);
  await untilAnswers();
  await untilWell();
}, 1_200_000);

afterAll(() => Promise.all([lab.close(), client.close()]));

const step = createSequence();

for (const number of [1, 2, 3])
  step(`host web${String(number)} loses power, and comes back`, async () => {
    const host = lab.host(number);
    const other = lab.host((number % 3) + 1);
    await survives(`web${String(number)} without power`, async () => {
      await host.powerOff();
      const hasMoved = async () => {
        const listed = await typeOk(other, 'docker openebs project ls');
        expect(listed).not.toMatch(new RegExp(`^(orders|shop) .*  ${host.name}  `, 'm'));
        return true;
      };
      await waitFor('no project is on it', hasMoved, { timeoutMs: LONG_WAIT_MS, everyMs: 3000 });
      await untilAnswers();
      await host.powerOn();
    });
  });

step('all hosts reboot', async () => {
  await survives('all hosts reboot', () =>
    Promise.all(lab.hosts.map((host) => host.reboot())).then(untilAnswers),
  );
});

step('the host of the database is only cut off', async () => {
  const [, number] = /^orders .* web(\d) +web\d$/m.exec(
    await typeOk(lab.host(1), 'docker openebs project ls'),
  )!;
  const host = lab.host(Number(number));
  await survives('the host of the database is cut off', async () => {
    await host.cut();
    await untilAnswers();
    await host.mend();
  });
});
