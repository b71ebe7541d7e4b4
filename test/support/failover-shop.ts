/**
 * A Compose project with failover that notes what it does in a journal outside of all hosts. So the journal
 * survives power failures, and has the events of all hosts in their order.
 */
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect } from 'vitest';
import { importSoakImage, postgresPrograms as bin } from '../soak/image.js';
import { LONG_WAIT_MS, waitFor } from './exec.js';
import type { LabHost } from './lab.js';
import { checkedBalances, POSTGRES_VOLUME, sql } from './pgbench.js';
import { createVolume, inside } from './product.js';

export const SHOP_DIRECTORY = '/var/lib/shop';
export const SHOP_PORT = 5432;

/** Each service is a function of this script, which the containers mount as a small read-only file. */
const script = `
host=$(cat /run/lab/host)
note() { echo "$*" >> /run/lab/shared/journal; }
trap 'exit 0' TERM
note start $1 $host

cron() { sleep 1000000 & wait; }

writer() {
  run=$host-$(cat /proc/sys/kernel/random/uuid)
  # A power failure may have left a part of a line.
  echo >> /data/log
  n=0
  while n=$((n + 1)); do
    note begin $run $n
    echo $run $n >> /data/log
    sync /data/log
    note ack $run $n
    sleep 0.3
  done
}

db() {
  [ -s /data/PG_VERSION ] || ${bin}/initdb --pgdata=/data --data-checksums --no-locale --auth=trust >/dev/null
  rm -f /data/postmaster.pid /tmp/.s.PGSQL.*
  echo 'local all all trust
host all all all trust' > /tmp/hba
  exec ${bin}/postgres -D /data -c jit=off -c 'listen_addresses=*' -c hba_file=/tmp/hba -c unix_socket_directories=/tmp \\
    -c shared_buffers=16MB -c max_wal_size=64MB -c min_wal_size=32MB -c restart_after_crash=off
}

# Each line is one commit, and its answer says that it was acknowledged.
order() {
  while :; do echo "insert into orders values (gen_random_uuid()) returning 'committed ' || id || ' $host';"; sleep 0.3; done |
    ${bin}/psql -h db -d postgres -qAt -v ON_ERROR_STOP=1 >> /run/lab/shared/journal
}

bench() {
  until ${bin}/pg_isready -q -h db; do sleep 0.5; done
  if [ ! -e /run/lab/shared/filled ]; then
    ${bin}/pgbench -h db -i -q postgres
    ${bin}/psql -h db -d postgres -c 'create table if not exists orders (id uuid)'
    touch /run/lab/shared/filled
  fi
  while :; do order || :; sleep 1; done &
  while :; do ${bin}/pgbench -h db -n -c 2 -R 20 -T 3600 postgres >/dev/null 2>&1 || sleep 1; done &
  wait
}

$1`;

function service(name: string, image: string, more: { volumes?: string[] } & Record<string, unknown> = {}) {
  return {
    image,
    container_name: name,
    restart: 'always',
    command: ['sh', '-e', '/shop.sh', name],
    labels: { 'openebs.failover': 'true' },
    stop_grace_period: '3s',
    ...more,
    volumes: ['./shop.sh:/shop.sh:ro', '/run/lab:/run/lab', ...(more.volumes ?? [])],
  };
}

/** Gives a host the image with PostgreSQL, unless it has got it as a standby. */
export async function requireSoakImage(host: LabHost): Promise<void> {
  if ((await host.ok('images', '-q', 'soak')) === '') await importSoakImage(host);
}

export class Shop {
  readonly #shared = mkdtempSync(join(tmpdir(), 'shop-'));
  readonly #hasDatabase: boolean;
  /** Each host needs it. */
  readonly bootScript = `
    mkdir -p /run/lab/shared; hostname > /run/lab/host; mount --bind ${this.#shared} /run/lab/shared`;

  /** Without the database, it has only a writer and a container without a volume. */
  constructor({ hasDatabase }: { readonly hasDatabase: boolean }) {
    this.#hasDatabase = hasDatabase;
  }

  get services(): string[] {
    return this.#hasDatabase ? ['bench', 'cron', 'db', 'writer'] : ['cron', 'writer'];
  }

  /** Creates its volumes on one host, with these options, and starts it on another. */
  async deploy(host: LabHost, creator: LabHost, options: Readonly<Record<string, string>> = {}) {
    await host.shellOk(`cd ${this.#shared}; chmod 777 .; touch journal; chmod 666 journal`);
    await createVolume(creator, 'log', { size: '64M', ...options });
    if (this.#hasDatabase) {
      await createVolume(creator, 'orders', { ...POSTGRES_VOLUME, size: '600M', ...options });
      await importSoakImage(host);
    }
    const directory = join(host.lib, 'shop');
    mkdirSync(directory, { recursive: true });
    writeFileSync(join(directory, 'shop.sh'), script);
    writeFileSync(join(directory, 'docker-compose.yml'), this.composeFile());
    await host.shellOk(`cd ${SHOP_DIRECTORY}; docker-compose up -d; sync -f .`, { timeoutMs: LONG_WAIT_MS });
  }

  composeFile(): string {
    const ports = [`${String(SHOP_PORT)}:5432`];
    const labels = {
      'openebs.failover': 'true',
      'traefik.enable': 'true',
      'traefik.http.routers.shop.rule': 'Host(`shop`)',
      SERVICE_NAME: 'shop',
    };
    const database = {
      db: service('db', 'soak', {
        user: '1234',
        volumes: ['orders:/data'],
        ports,
        labels,
        stop_signal: 'SIGINT',
      }),
      bench: service('bench', 'soak', { user: '1234', restart: 'unless-stopped' }),
    };
    return JSON.stringify({
      version: '3.7',
      services: {
        cron: service('cron', 'lab'),
        writer: service('writer', 'lab', { volumes: ['log:/data'], ports: ['8089:80'] }),
        ...(this.#hasDatabase && database),
      },
      volumes: { log: { external: true }, ...(this.#hasDatabase && { orders: { external: true } }) },
    });
  }

  /** Returns the words of each line. */
  journal(): string[][] {
    const lines = readFileSync(join(this.#shared, 'journal'), 'utf8').split('\n').slice(0, -1);
    return lines.map((line) => line.split(' '));
  }

  /** Returns a function that lists the services that have started since this call, as `service@host`. */
  watchStarts(): () => string[] {
    const known = this.journal().length;
    return () =>
      this.journal()
        .slice(known)
        .flatMap(([what, name, host]) => (what === 'start' ? `${name!}@${host!}` : []))
        .toSorted();
  }

  /** Waits until the writer and the database have stored more on this host. */
  async untilWorksOn({ name }: LabHost): Promise<void> {
    const known = this.journal().length;
    const works = () => {
      const lines = this.journal().slice(known);
      const writes = lines.filter(([what, run]) => what === 'ack' && run!.startsWith(`${name}-`));
      const commits = lines.some(([what, , host]) => what === 'committed' && host === name);
      return writes.length >= 2 && (commits || !this.#hasDatabase);
    };
    await waitFor(`the shop works on ${name}`, works, { timeoutMs: LONG_WAIT_MS, everyMs: 250 });
  }

  /** Waits until the database answers a query at its published port. The client needs `requireSoakImage`. */
  async untilAnswers(host: LabHost, client: LabHost): Promise<void> {
    const server = `-h ${host.address} -p ${String(SHOP_PORT)} -U user`;
    const ask = `until ${bin}/psql ${server} -c 'select 1 from pgbench_history limit 1' postgres; do sleep 0.25; done`;
    await client.ok('run', '--rm', '--network', 'host', 'soak', 'sh', '-c', ask);
  }

  /**
   * Checks that the host has every acknowledged write and commit, and that no writer has written after its
   * successor.
   */
  async verifyWrites(host: LabHost): Promise<void> {
    const journal = this.journal();
    const stored = new Set((await inside(host, 'writer', 'cat /data/log')).split('\n'));
    const acknowledged = journal.flatMap(([what, ...write]) => (what === 'ack' ? write.join(' ') : []));
    expect(acknowledged.filter((write) => !stored.has(write))).toEqual([]);
    expect(lateWrites(journal)).toEqual([]);
    if (!this.#hasDatabase) return;
    const orders = new Set((await sql(host, 'db', 'select id from orders')).split('\n'));
    const committed = journal.flatMap(([what, id]) => (what === 'committed' ? id! : []));
    expect(committed.filter((id) => !orders.has(id))).toEqual([]);
  }

  /** Like `verifyWrites`, and checks all tables and indexes. */
  async verify(host: LabHost): Promise<void> {
    await this.verifyWrites(host);
    if (!this.#hasDatabase) return;
    const balances = await checkedBalances(host, 'db');
    expect(balances[0]).toMatch(/\d/);
    expect(balances).toEqual(Array(4).fill(balances[0]));
  }

  close(): void {
    rmSync(this.#shared, { recursive: true, force: true });
  }
}

/** Returns the acknowledged writes that began after a later writer had succeeded. */
function lateWrites(journal: readonly string[][]): string[] {
  const runs: string[] = [];
  const begunLate = new Set<string>();
  const late: string[] = [];
  for (const [what, run = '', number = ''] of journal) {
    const write = `${run} ${number}`;
    if (what === 'begin' && runs.includes(run) && runs.at(-1) !== run) begunLate.add(write);
    if (what !== 'ack') continue;
    if (!runs.includes(run)) runs.push(run);
    if (begunLate.has(write)) late.push(write);
  }
  return late;
}
