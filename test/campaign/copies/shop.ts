/** What the tests of copies share: a real PostgreSQL, and a look at all that a copy can leave behind. */
import type { Application } from '../../support/applications.js';

/** Starts the version that its image has. */
export const POSTGRES = `
  PATH=$$(echo /usr/lib/postgresql/*/bin):$$PATH
  [ -s /data/PG_VERSION ] || { initdb -D /data --no-locale --no-sync --auth=trust; echo host all all all trust >>/data/pg_hba.conf; }
  exec postgres -D /data -c jit=off -c listen_addresses='*' -c unix_socket_directories=/tmp -c shared_buffers=16MB`;
export const PSQL = '/usr/lib/postgresql/17/bin/psql -h db -d postgres -qtA -v ON_ERROR_STOP=1';

export function leftovers(shop: Application): Promise<string> {
  return shop.run(`
    docker ps -a --format '{{.Names}}' | grep -v ^openebs- | sort
    docker network ls --format '{{.Name}}'; docker volume ls -q; ls -A /srv
    find /var/lib/openebs/copies /var/lib/openebs/trials -mindepth 1 2>/dev/null || :
    ls /var/lib/openebs/pools/default | grep copy- || :
    docker openebs snapshot ls | grep copy- || :
    docker openebs volume ls --deleted -q`);
}
