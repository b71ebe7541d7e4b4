/**
 * The smallest real Ceph: one monitor and one OSD in memory, without a manager and without
 * the tool `ceph`. The plugin's own client administers it. ceph.ts has the complete one.
 */
import { randomUUID } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Ctx } from '../../src/context.js';
import type { Ceph, CephPool } from '../../src/dataplane/pools/ceph/client/ceph.js';
import { buildCephClient, cephClientTree, runInTree, startLocalCeph } from './ceph-client.js';
import { waitFor } from './exec.js';
import { labPlace } from './lab.js';

export interface SmallCeph {
  /** The network namespace in which it is reachable. */
  readonly network: string;
  /** Its RBD pool, with the rights that docs/ceph.md gives the plugin. */
  readonly pool: CephPool;
  /** The same with all rights. */
  readonly admin: CephPool;
  readonly client: Ceph;
  close(): Promise<void>;
}

const ADDRESS = '127.0.0.1';
const MONITOR = `[v2:${ADDRESS}:3300]`;
const RBD_POOL = 'docker';

/** Starts it. The first call on a machine builds the plugin's Ceph image, which has its programs. */
export async function startSmallCeph(ctx: Ctx): Promise<SmallCeph> {
  const [{ dir, network }] = await Promise.all([labPlace(), buildCephClient()]);
  const [home, fsid, osd] = [join(dir, 'small-ceph'), randomUUID(), randomUUID()];
  mkdirSync(home, { recursive: true });
  writeFileSync(join(home, 'ceph.conf'), configuration(fsid));
  const client = await startLocalCeph(network, () => []);
  const daemons = runInTree(cephClientTree, network, home, script(fsid, osd));
  const close = async () => {
    await Promise.all([client.close(), daemons.kill()]);
    rmSync(home, { recursive: true });
  };
  const poolOf = (user: string): CephPool => {
    const key = readFileSync(join(home, `${user}.key`), 'utf8').trim();
    return { name: 'ceph', fsid, monitors: [MONITOR], user, key, rbdPool: RBD_POOL, namespace: '' };
  };
  try {
    await waitFor('Ceph has its keys', () => existsSync(join(home, 'monmap')), {
      giveUp: () => daemons.hasEnded(),
    });
    const admin = poolOf('admin');
    const ask = (command: Record<string, unknown>) => client.ask(ctx, admin, command, { timeoutMs: 120_000 });
    await ask({ prefix: 'osd new', uuid: osd, id: 0 });
    writeFileSync(join(home, 'registered'), '');
    await ask({ prefix: 'osd pool create', pool: RBD_POOL, pg_num: 1 });
    await client.rbd(ctx, admin, ['pool', 'init', RBD_POOL], { timeoutMs: 120_000 });
    return { network, pool: poolOf('openebs'), admin, client, close };
  } catch (cause) {
    await close();
    throw new Error(`Ceph does not start:\n${daemons.output()}`, { cause });
  }
}

function script(fsid: string, osd: string): string {
  const key = (name: string, caps: string) => `ceph-authtool keyring -g -n ${name} ${caps}`;
  return `
    cd /spec; export CEPH_CONF=/spec/ceph.conf
    ${key('mon.', "-C --cap mon 'allow *'")}
    ${key('osd.0', "--cap mon 'profile osd' --cap osd 'allow *'")}
    ${key('client.admin', "--cap mon 'allow *' --cap osd 'allow *'")}
    ${key('client.openebs', `--cap mon 'profile rbd' --cap osd 'profile rbd pool=${RBD_POOL}'`)}
    for user in admin openebs; do ceph-authtool keyring -p -n client.$user >$user.key; done
    monmaptool --create --fsid ${fsid} --addv a '${MONITOR}' monmap
    ceph-mon -i a --mkfs --monmap monmap
    ceph-mon -i a -f &
    mkdir osd
    ceph-osd -i 0 --mkfs --no-mon-config --osd-uuid ${osd}
    until [ -e registered ]; do sleep 0.1; done
    # Debian's OSD looks for its classes below the working directory.
    cd /; ceph-osd -i 0 -f`;
}

function configuration(fsid: string): string {
  return `[global]
fsid = ${fsid}
mon_host = ${MONITOR}
public_addr = ${ADDRESS}
keyring = /spec/keyring
run_dir = /run
log_to_file = false
mon_cluster_log_to_file = false
mon_data = /spec/mon
mon_data_avail_crit = 1
paxos_propose_interval = 0.02
osd_data = /spec/osd
osd_objectstore = memstore
osd_op_queue = wpq
osd_pool_default_size = 1
osd_crush_chooseleaf_type = 0
`;
}
