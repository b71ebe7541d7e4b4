/**
 * The application of "Survive a lost host": nginx, which resolves names once, a shop that keeps one
 * connection to its PostgreSQL, and a client that logs each confirmed order.
 */
import { expect } from 'vitest';
import { importDebianImage, importSoakImage, postgresPrograms as bin } from '../soak/image.js';
import { Application, startApplicationHost } from './applications.js';
import { tokenIn } from './cli.js';
import { LONG_WAIT_MS, waitFor } from './exec.js';
import { type LabHost, type LabOptions, type LabProcess, startLabHost } from './lab.js';
import { withLabAddresses } from './network-lab.js';
import { blockOf, exampleOf } from './pages.js';
import { enablePluginClock } from './plugin-clock.js';
import { installPlugin } from './product.js';
import { PoolLab, SMALL_POOL, type, typeOk } from './replicated-pool.js';

/** Runs a PostgreSQL with its data in /data, which other containers can reach. */
export const DATABASE = `
  [ -s /data/PG_VERSION ] || { ${bin}/initdb -D /data --no-locale --auth=trust; echo host all all all trust >>/data/pg_hba.conf; }
  exec ${bin}/postgres -D /data -c jit=off -c listen_addresses='*' -c unix_socket_directories=/tmp -c shared_buffers=16MB`;
/**
 * Answers `/` with the number of a new order, and `/all` with those of all. Like a pool, it has no time
 * limit, and connects again only after an error.
 */
const SHOP = String.raw`
  use IO::Socket::INET; use IPC::Open2;
  $SIG{PIPE} = "IGNORE";
  my $listener = IO::Socket::INET->new(LocalPort => 80, Listen => 5, ReuseAddr => 1) or die;
  my ($pid, $from, $to);
  while (my $client = $listener->accept) {
    my $sql = <$client> =~ /all/ ? "select string_agg(id::text, ' ') from orders" : "insert into orders default values returning id";
    while (<$client>) { last if /^\r?$/ }
    $pid ||= open2($from, $to, qw(${bin}/psql -h db -U user -d postgres -qtA -v ON_ERROR_STOP=1));
    syswrite($to, "$sql;\n");
    my $text = <$from>;
    if (!$text) { waitpid($pid, 0); ($pid, $from, $to) = () }
    print $client $text ? "HTTP/1.0 200 OK\r\n\r\n$text" : "HTTP/1.0 503 No database\r\n\r\n";
  }`;
/** Docker passes an unknown name on. A real server says at once that it has none; the lab's never answers. */
const NO_DNS = '127.0.0.1';
const CURL = "curl --silent --fail --noproxy '*' http://10.99.0.100";
const PATIENT = { timeoutMs: LONG_WAIT_MS, everyMs: 2000 };
const REAL_MINUTE_MS = 60_000;

export const PROJECTS = ['orders', 'shop', 'edge'] as const;
export type ProjectName = (typeof PROJECTS)[number];

function composeFile(name: string, command: readonly string[], more: object = {}): object {
  const service = {
    image: 'soak',
    pull_policy: 'never',
    restart: 'unless-stopped',
    command: command.map((word) => word.replaceAll('$', () => '$$')),
    environment: { VERSION: '${VERSION:-0}' },
    networks: ['proxy'],
    dns: NO_DNS,
    ...more,
  };
  return { services: { [name]: service }, networks: { proxy: { external: true } } };
}

async function startWithClock(options: LabOptions): Promise<LabHost> {
  const host = await startLabHost({ ...options, plugin: true });
  await enablePluginClock(host, Date.now(), REAL_MINUTE_MS);
  await installPlugin(host);
  return host;
}

export class OrderLab {
  /** The hosts that start from now on get a plugin whose clock the test can set. They cannot reboot. */
  givesClocks = false;
  readonly pool = new PoolLab({
    start: ({ name = '' }) =>
      startApplicationHost(name, {}, undefined, this.givesClocks ? startWithClock : undefined),
  });
  client!: LabHost;
  #orders!: LabProcess;

  /** Starts the projects on plain Docker, and runs the commands of the page. Returns how many those were. */
  async start(): Promise<number> {
    const { pool } = this;
    [this.client] = await Promise.all([
      startLabHost({ name: 'client' }),
      ...[1, 2, 3].map((number) => pool.startHost(number)),
    ]);
    await this.#deploy();
    const page = blockOf('failover', 'pool create safe').replace('100G', SMALL_POOL);
    let [token, count] = ['', 0];
    for (const line of page.replace('10.0.0.1', pool.host(1).address).trim().split('\n')) {
      const [command = '', hosts = ''] = line.split('#');
      const more = /network create|protect/.test(command) ? '--yes' : '';
      for (const [, number] of hosts.matchAll(/web(\d)/g)) {
        const options = command.includes('protect') ? '-o backup=none' : '';
        const { code, stdout } = await type(
          pool.host(Number(number)),
          `${command} ${more} ${options}`,
          token,
        );
        expect(code, stdout).toBe(0);
        if (command.includes('init')) token = `${tokenIn(stdout)}\n`;
        if (command.includes('protect')) expect(stdout).toMatch(/clients.*in network proxy get an error/);
        count += 1;
      }
    }
    this.#orders = this.client.spawn('sh', [
      '-c',
      `while :; do (id=$(${CURL}/ --max-time 2) && echo "$(cut -d' ' -f1 /proc/uptime) $id") & sleep 0.5; done`,
    ]);
    await this.untilAnswers();
    await this.untilWell();
    return count;
  }

  async close(): Promise<void> {
    await Promise.all([this.pool.close(), this.client.close()]);
  }

  /** Returns the host of a project, and its standby if it has one. */
  async placesOf(name: ProjectName, asked = this.pool.host(1)): Promise<(LabHost | undefined)[]> {
    const listed = await typeOk(asked, 'docker openebs project ls');
    const [, ...names] = new RegExp(`^${name} .*  (web\\d)  +(.*)$`, 'm').exec(listed) ?? [];
    return names.map((one) => this.pool.hosts.find((host) => host.name === one));
  }

  async untilAnswers(): Promise<void> {
    const before = this.#confirmed().length;
    await waitFor('the client gets answers', () => this.#confirmed().length > before + 4, {
      timeoutMs: LONG_WAIT_MS,
    });
  }

  /** Waits until one host has no problem, and each project has a standby. */
  async untilWell(host = this.pool.host(1)): Promise<void> {
    const isWell = async () => {
      const { code, stdout } = await type(host, 'docker openebs status && docker openebs project ls');
      // A plug can leave an update without a snapshot.
      const [, acceptance] = /accept it as it is: (.*?)\. /.exec(stdout) ?? [];
      if (acceptance !== undefined) await typeOk(host, acceptance);
      expect(code, stdout).toBe(0);
      expect(stdout.match(/^(orders|shop|edge) .* web\d +web\d$/gm), stdout).toHaveLength(PROJECTS.length);
      return true;
    };
    await waitFor('all is well', isWell, PATIENT);
  }

  /** Runs a fault, and prints the longest time without an answer. Then no confirmed order may be missing. */
  async survives(what: string, fault: () => Promise<unknown>): Promise<void> {
    const first = this.#confirmed().length - 1;
    await fault();
    await this.untilAnswers();
    const all = this.#confirmed();
    const seconds = all.slice(first).map(({ second }) => second);
    const longest = Math.max(...seconds.slice(1).map((second, index) => second - seconds[index]!));
    console.log(`${what}: no answer for ${longest.toFixed(1)} s`);
    const ids = all.map(({ id }) => id);
    expect(new Set(ids).size).toBe(ids.length);
    const stored = new Set((await this.client.shellOk(`${CURL}/all`)).split(' '));
    expect(ids.filter((id) => !stored.has(id))).toEqual([]);
  }

  /** Returns the confirmed orders, each with the second of its answer. */
  #confirmed(): { readonly id: string; readonly second: number }[] {
    return Array.from(this.#orders.output().matchAll(/^([\d.]+) (\d+)$/gm), ([, second, id = '']) => ({
      id,
      second: Number(second),
    }));
  }

  async #deploy(): Promise<void> {
    const [one, two, three] = [this.pool.host(1), this.pool.host(2), this.pool.host(3)];
    await importDebianImage(three, 'edge', 'nginx,keepalived,base-files,dash,coreutils');
    await three.shellOk('docker tag edge nginx:1.29');
    const edge = withLabAddresses(exampleOf('edge-nginx.yaml'))
      .replace(/build:[^]*? keepalived\n/, 'image: edge\n')
      .replace('daemon off;', 'user user; daemon off;')
      .replace('    ports:', `    dns: ${NO_DNS}\n    ports:`);
    await new Application(three, 'edge').write({ 'compose.yaml': edge });
    for (const host of [one, two]) {
      await importSoakImage(host);
      await host.ok('network', 'create', 'proxy');
    }
    const [orders, shop] = [new Application(one, 'orders'), new Application(two, 'shop')];
    const database = { user: '1234', stop_signal: 'SIGINT', volumes: ['./postgres:/data'] };
    await orders.write({
      '.env': 'VERSION=0\n',
      'compose.yaml': composeFile('db', ['sh', '-ec', DATABASE], database),
    });
    await shop.write({
      'compose.yaml': composeFile('web', ['perl', '-e', SHOP], { stop_signal: 'SIGKILL' }),
    });
    await orders.run(`install -d -o 1234 -m 700 postgres; docker compose up -d
      until docker compose exec db ${bin}/psql -h /tmp -d postgres -c 'create table orders (id serial)'; do sleep 1; done`);
    await shop.run('docker compose up -d');
  }
}
