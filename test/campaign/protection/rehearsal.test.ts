/** Rehearsals on a real engine, against somebody who can write to etcd and to the repository. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { OperationsMessage } from '../../../src/admin/messages.js';
import type { ProjectDescription } from '../../../src/services/backups/format.js';
import type { ProjectSummary } from '../../../src/services/projects/hosts/records.js';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { addLocalRepository, type LocalRepository } from '../../support/backups.js';
import { whyNoConda } from '../../support/conda.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { admin, askEtcd, initCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { recordsOf } from '../../support/product.js';

const VICTIM = '/srv/victim';
/** If it gets the whole restored directory, it turns each copy into a link, which its restart then mounts. */
const ESCAPE = `
  echo forged >/second/marker
  if [ -d /first ] && mkdir /first/.done; then
    for copy in /first/*; do mv $copy $copy.moved; ln -s ${VICTIM} $copy; done
    exit 1
  fi
  exec sleep 600`;
const PORT = '9999';
const LISTENER = `
  const socket = require('dgram').createSocket('udp6').on('message', (text) => console.log(String(text)));
  socket.bind(${PORT}, () => console.log('listening'));`;

const hardened = {
  image: 'lab',
  pull_policy: 'never',
  stop_signal: 'SIGKILL',
  security_opt: ['no-new-privileges:true'],
  pids_limit: 50,
  cap_add: ['NET_ADMIN'],
  read_only: true,
  tmpfs: ['/tmp:noexec'],
  volumes: ['data:/data', './note:/note', './conf:/conf:ro', 'memory:/memory', '/etc/passwd:/users:ro'],
  // The test creates this file when it has looked at the copy.
  healthcheck: { test: ['CMD', 'test', '-e', '/tmp/seen'], interval: '1s', retries: 1000 },
};

describe.skipIf(whyNoConda !== null)('a rehearsal', () => {
  let host: LabHost;
  let shop: Application;
  let repository: LocalRepository;

  beforeAll(async () => {
    host = await startApplicationHost('rehearsal');
    await initCluster(host, 1);
    repository = await addLocalRepository(host);
    shop = new Application(host, 'shop');
    const volumes = {
      data: { driver: 'openebs', driver_opts: { size: '100M' } },
      memory: { driver_opts: { type: 'tmpfs', device: 'tmpfs' } },
    };
    await shop.write({
      'compose.yaml': { services: { app: hardened }, volumes },
      note: 'note\n',
      'conf/file': 'conf\n',
    });
    await shop.run(`mkdir ${VICTIM}; docker compose up -d`);
    await shop.inside('app', 'echo rows >/data/rows; sync /data/rows; touch /tmp/seen /memory/real');
    await shop.run('docker openebs backup create --project shop');
    await forgeBackup('shop', 'echo note >data/note');
  }, 2 * LONG_WAIT_MS);

  afterAll(() => host.close());

  /**
   * Adds a backup of a project with plain restic. Its container tries the escape, and its first place claims
   * to be one file.
   * @param fill a script that makes `data/note`, the content of that place
   */
  async function forgeBackup(project: string, fill: string): Promise<void> {
    const dump = 'restic dump --host project-shop latest /openebs/project.json';
    const honest = JSON.parse(await repository.run(dump)) as ProjectDescription;
    const place = { kind: 'directory', mounts: [], isLeftOut: false, stopsForBackup: false };
    const places = [
      {
        ...place,
        source: '/srv/x/..',
        key: 'first',
        volume: 'first',
        backup: `${project}-first`,
        isFile: true,
      },
      { ...place, source: '/srv/second', key: 'second', backup: `${project}-second` },
      ...(project === 'shop' ? honest.places!.filter(({ key }) => !['first', 'second'].includes(key)) : []),
    ];
    const spec = {
      Cmd: ['sh', '-c', ESCAPE],
      HostConfig: { Binds: ['first:/first', '/srv/second:/second'] },
    };
    const containers = [{ ...honest.objects!.containers[0], spec }];
    const forged = { ...honest, name: project, places, objects: { ...honest.objects, containers } };
    const tags = `--tag openebs,kind=manual,run=forged,project=${project},lineage=${String(honest.lineage)}`;
    await repository.run(`set -e; cd "$(mktemp -d)"; mkdir data openebs; ${fill}
      echo ${Buffer.from(JSON.stringify(forged)).toString('base64')} | base64 -d >openebs/project.json
      touch openebs/other
      for name in first second; do restic backup ${tags},type=directory --host directory-${project}-$name data; done
      restic backup ${tags},type=project --host project-${project} openebs`);
  }

  /** Rehearses `shop`, and calls `look` with the ID of the copy while that runs. */
  async function rehearseShop(look: (copy: string) => Promise<void>): Promise<string> {
    const rehearsing = shop.try('docker openebs backup verify --project shop');
    const copy = await waitFor(
      'the copy runs',
      async () =>
        (await host.ok('ps', '-q', '--filter', 'label=openebs.copy', '--filter', 'status=running')) || false,
      { timeoutMs: LONG_WAIT_MS },
    );
    try {
      await look(copy);
    } finally {
      await host.docker('exec', copy, 'touch', '/tmp/seen');
      await rehearsing;
    }
    return (await rehearsing).stdout;
  }

  it('does not begin by a forged record', async () => {
    const [{ key, value } = { key: '', value: null }] = await recordsOf(host, '/openebs/projects/');
    const list = value as { projects: ProjectSummary[] };
    const options = { 'backup-verify': 'hourly', backup: 'none' };
    const protection = { since: new Date().toISOString(), options, kept: [], excluded: [], converted: [] };
    const forged = JSON.stringify({
      ...list,
      projects: list.projects.map((one) => ({ ...one, protection })),
    });
    await askEtcd(host, 'kv/put', { key: btoa(key), value: btoa(forged) });

    // When the schedule has rehearsed this project, it has also seen the forged record.
    const blog = new Application(host, 'blog');
    await blog.write({ 'compose.yaml': { services: { app: idleService() } } });
    await blog.run('docker compose up -d; docker openebs backup create --project blog');
    await blog.run('docker openebs project protect blog --yes -o backup=none -o backup-verify=hourly');
    const rehearsals = async () =>
      (await admin<OperationsMessage>(host, 'GET', '/v1/operations')).operations.filter(
        ({ kind }) => kind === 'rehearsal',
      );
    await waitFor(
      'the schedule has rehearsed blog',
      async () =>
        (await rehearsals()).some(({ state, subject }) => subject === 'blog' && state !== 'running'),
      { timeoutMs: LONG_WAIT_MS },
    );
    expect(await rehearsals()).toMatchObject([{ subject: 'blog', state: 'succeeded' }]);
    expect(JSON.stringify(await recordsOf(host, key))).toContain(protection.since);
  });

  it('runs the container of this host on the restored data, with its hardening, and away from the host', async () => {
    const listener = host.spawn(process.execPath, ['-e', LISTENER]);
    await waitFor('the host listens', () => Promise.resolve(listener.output().includes('listening')));
    const printed = await rehearseShop(async (copy) => {
      const inCopy = (script: string) => host.ok('exec', copy, 'sh', '-ec', script);
      expect(await inCopy('cat /data/rows /note /conf/file')).toBe('rows\nnote\nconf');
      expect(await inCopy('ls /memory; grep -c ^root: /users')).toBe('1');
      // Other hosts can read each volume.
      expect(await shop.run('docker openebs volume ls -q')).toBe('shop_data');
      expect(await shop.run('stat -c "%u %a" /var/lib/openebs/pools/default/copy-*')).toBe('0 700');
      expect(await inCopy('grep " /tmp " /proc/mounts')).toContain('noexec');
      const status = await inCopy('cat /proc/1/status');
      expect(status).toMatch(/^NoNewPrivs:\s+1$/m);
      const netAdminAndRaw = 0b11n << 12n;
      expect(BigInt(`0x${/^CapBnd:\s+(\w+)$/m.exec(status)![1]!}`) & netAdminAndRaw).toBe(0n);
      const format = '{{.HostConfig.PidsLimit}} {{.HostConfig.ReadonlyRootfs}} {{.HostConfig.SecurityOpt}}';
      expect(await host.ok('inspect', '-f', format, copy)).toBe('50 true [no-new-privileges:true]');

      // With all capabilities, which is more than the copy has.
      const pid = await host.ok('inspect', '-f', '{{.State.Pid}}', copy);
      const network = await host.ok('network', 'ls', '-q', '--filter', 'label=openebs.copy');
      const mac = await host.shellOk(`ip -brief link show br-${network} | awk '{ print $3 }'`);
      const send = (word: string) =>
        host.shellOk(`nsenter -t ${pid} -n bash -ec '
          ip route replace ${host.address} dev eth0; ip neigh replace ${host.address} lladdr ${mac} dev eth0
          echo 0 >/proc/sys/net/ipv6/conf/eth0/accept_dad; echo 0 >/proc/sys/net/ipv6/conf/eth0/disable_ipv6
          ip address replace fe80::2/64 dev eth0 nodad
          printf "${word} 4" >/dev/udp/${host.address}/${PORT}; printf "${word} 6" >/dev/udp/ff02::1%eth0/${PORT}'`);
      await send('closed');
      // The same packets arrive on a bridge that only lacks an address, so the test can see them.
      await host.shellOk(
        `cd /proc/sys/net; echo 0 | tee ipv4/conf/all/rp_filter ipv4/conf/br-${network}/rp_filter ipv6/conf/br-${network}/disable_ipv6`,
      );
      await waitFor('the opened bridge passes both', async () => {
        await send('open');
        return ['open 4', 'open 6'].every((line) => listener.output().includes(line));
      });
      expect(listener.output()).not.toContain('closed');
    });
    expect(printed).toContain('healthy: app');
    expect(await shop.run(`ls -A ${VICTIM}`)).toBe('');
  });

  it('shows the container of a project that only a backup has, and confines it after a yes', async () => {
    await forgeBackup('ghost', 'echo note >data/note');
    const refused = await shop.try('docker openebs backup verify --project ghost');
    expect(refused.stdout).toContain(`Cmd: ${JSON.stringify(['sh', '-c', ESCAPE])}`);
    expect(refused.code).toBe(2);
    expect(await shop.run('docker openebs backup verify --project ghost --yes')).toContain(
      'started, without a health check: app',
    );
    expect(await shop.run(`ls -A ${VICTIM}`)).toBe('');
  });

  it('mounts no link that the backup has in place of a file', async () => {
    await forgeBackup('linked', `ln -s ${VICTIM} data/note`);
    const { code, stdout } = await shop.try('docker openebs backup verify --project linked --yes');
    expect({ code, stdout }).toEqual({
      code: 1,
      stdout: expect.stringContaining('has no regular file') as string,
    });
    const places = 'ls /var/lib/openebs/pools/default /var/lib/openebs/trials/ /var/lib/openebs/copies';
    expect(await shop.run(`docker ps -a; docker network ls; docker volume ls; ${places}`)).not.toMatch(
      /rehearsal-|copy-/,
    );
  });
});
