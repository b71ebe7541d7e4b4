/** Runs PostgreSQL with the tables of pgbench in a container, from the image of `importSoakImage`. */
import { postgresPrograms as bin } from '../soak/image.js';
import { LONG_WAIT_MS, waitFor } from './exec.js';
import type { LabHost } from './lab.js';
import { inside } from './product.js';

/** The options of a volume in which PostgreSQL can keep its data. */
export const POSTGRES_VOLUME = { uid: '1234', gid: '1234', mode: '0700' } as const;

const server = `
  [ -s /data/PG_VERSION ] || ${bin}/initdb --pgdata=/data --data-checksums --no-locale --no-sync --auth=trust >/dev/null
  rm -f /data/postmaster.pid
  exec ${bin}/postgres -D /data -c jit=off -c listen_addresses= -c unix_socket_directories=/tmp -c shared_buffers=16MB -c max_wal_size=64MB`;

/** Starts a server with the data in `source`, a volume or a directory, and waits until it answers. */
export async function startPostgres(host: LabHost, name: string, source: string): Promise<void> {
  const options = ['--name', name, '--user', '1234', '--network', 'none', '-v', `${source}:/data`];
  await host.ok('run', '-d', ...options, 'soak', 'sh', '-ec', server);
  const answers = async () => (await host.docker('exec', name, `${bin}/pg_isready`, '-h', '/tmp')).code === 0;
  await waitFor(`the database ${name} answers`, answers, { timeoutMs: LONG_WAIT_MS });
}

/** Runs pgbench in the server's container, and returns its output. */
export function pgbench(host: LabHost, name: string, options: string): Promise<string> {
  return inside(host, name, `${bin}/pgbench -h /tmp ${options} postgres`);
}

export function sql(host: LabHost, name: string, query: string): Promise<string> {
  return host.ok('exec', name, `${bin}/psql`, '-h', '/tmp', '-d', 'postgres', '-qAt', '-c', query);
}

export async function countTransactions(host: LabHost, name: string): Promise<number> {
  return Number(await sql(host, name, 'select count(*) from pgbench_history'));
}

/**
 * Returns the sums that TPC-B requires to be equal: those of the accounts, tellers, branches and the history.
 * Run pgbench with `-n`, or it empties the history.
 * @throws if a table or an index is damaged
 */
export async function checkedBalances(host: LabHost, name: string): Promise<string[]> {
  await inside(host, name, `${bin}/pg_amcheck -h /tmp --install-missing --heapallindexed -d postgres`);
  const sums = [
    'abalance) from pgbench_accounts',
    'tbalance) from pgbench_tellers',
    'bbalance) from pgbench_branches',
    'delta) from pgbench_history',
  ];
  return (await sql(host, name, `select ${sums.map((sum) => `(select sum(${sum})`).join(', ')}`)).split('|');
}
