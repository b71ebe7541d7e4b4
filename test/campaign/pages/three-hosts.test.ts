/** The blocks of the pages that need a cluster, from its start until one host is left. */
import { afterAll, beforeAll, describe, expect } from 'vitest';
import { tokenIn } from '../../support/cli.js';
import { installCompose } from '../../support/compose-project.js';
import { condaProgram, whyNoConda } from '../../support/conda.js';
import { waitFor } from '../../support/exec.js';
import { closeAll, waitForVoters } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { blockOf } from '../../support/pages.js';
import { createVolume, startIdle, startProductHost, statusOf } from '../../support/product.js';
import { createSequence } from '../../support/sequence.js';
import { follow, followToDashboard, on, SETTINGS, startShop, withOwnDirectories } from './reader.js';

const hosts: LabHost[] = [];
let web1: LabHost;
let web2: LabHost;
let web3: LabHost;

const WHERE_IS_DB = "docker volume inspect db --format '{{.Status.host}}'";

/** Starts a name server on web3, whose SRV record for `example.com` names web1. */
async function startNameServer() {
  const input = `example.com {
    bind 127.0.0.1
    log
    template IN SRV {
      answer "{{ .Name }} 60 IN SRV 0 0 23792 web1.example.com."
    }
    hosts {
      ${web1.address} web1.example.com
    }
  }`;
  await web3.shellOk('cat >/run/Corefile', { input });
  const server = web3.spawn(await condaProgram('coredns', '1.8.4'), ['-conf', '/run/Corefile']);
  await waitFor('CoreDNS runs', () => server.output().includes('CoreDNS-') || expect.fail(server.output()));
  return server;
}

/** Lets root on web2 log in to web1. */
async function startSshServer(): Promise<void> {
  const key = '/mnt/nas/key';
  await web1.shellOk(`mkdir -p /run/sshd; ssh-keygen -q -t ed25519 -N '' -f ${key}`);
  const options = [`HostKey=${key}`, `AuthorizedKeysFile=${key}.pub`, 'StrictModes=no'];
  const server = web1.spawn('/usr/sbin/sshd', ['-De', '-f/dev/null', ...options.map((one) => `-o${one}`)]);
  await waitFor('the SSH server listens', () => server.output().includes('listening'));
  const input = `HostName ${web1.address}
    IdentityFile ${key}
    StrictHostKeyChecking no
    UserKnownHostsFile /dev/null`;
  await web2.shellOk('cat >/etc/ssh/ssh_config', { input });
}

describe.skipIf(whyNoConda !== null)('on three hosts,', () => {
  const page = createSequence();

  beforeAll(async () => {
    const ownNameServer = 'rm -f /etc/resolv.conf; echo nameserver 127.0.0.1 >/etc/resolv.conf';
    const bootScript = `${await withOwnDirectories()}\n${ownNameServer}`;
    // The plugin copies uninstall.sh together with its command.
    const settings = { ...SETTINGS, REGISTER_COMMAND: 'yes' };
    for (const name of ['web1', 'web2', 'web3'])
      hosts.push(await startProductHost({ name, bootScript }, settings));
    [web1, web2, web3] = hosts as [LabHost, LabHost, LabHost];
  });
  afterAll(() => closeAll(hosts));

  page('cluster.md and discovery.md', async () => {
    await follow(web1, blockOf('../README', 'cluster init'), /cluster join/);
    const token = `${tokenIn(await follow(web1, blockOf('cluster', 'cluster init')))}\n`;
    await follow(web2, blockOf('cluster', 'cluster join'), /^web1 [^]*^web2 /m, token);
    const nameServer = await startNameServer();
    await follow(web3, blockOf('clustering#discovery', 'cluster join'), /host web3 has joined/, token);
    expect(nameServer.output()).toContain('_openebs._tcp.example.com');
    await waitForVoters(web1, 3);
  });

  page('docker-api.md', async () => {
    await web1.ok('run', '-d', '--name', 'far', 'lab');
    for (const host of hosts) await follow(host, blockOf('docker-api', 'CLUSTER_API=on'), / far$/m);
  });

  page('README.md', async () => {
    await web3.ok('tag', 'lab', 'postgres:18');
    await installCompose(web3, '5.5.1');
    const compose = 'docker compose -p readme -f -';
    const file = blockOf('../README', 'services:');
    await follow(web3, `${compose} up -d; docker volume ls`, /^openebs\S* +readme_data$/m, file);
    await follow(web3, `${compose} down; docker openebs volume rm --now readme_data`, /^/, file);
  });

  page('dashboard.md', async () => {
    await startSshServer();
    await followToDashboard(web2, blockOf('monitoring#dashboard', 'ssh -t'));
  });

  page('the move in volumes.md, and the volumes of other hosts in recovery.md', async () => {
    await createVolume(web1, 'db', { size: '100M' });
    await startIdle(web1, 'app', 'db');
    await follow(web1, "docker exec app sh -c 'echo moved >/data/note'");
    await follow(web1, blockOf('volumes', 'volume move'));
    await follow(web1, `${WHERE_IS_DB}; docker exec app cat /data/note`, /^web2\nmoved$/m);
    // `grep` fails if no process waits.
    await follow(web1, `set +e\n${blockOf('recovery', 'ps -eLo')}`, /^openebs-initiator-\S+ db$/m);
    await follow(web1, 'docker rm -f app; docker openebs volume rm --now db');
  });

  page('project-move.md', async () => {
    await installCompose(web2, '5.5.1');
    await startShop(web1);
    await follow(web1, 'docker openebs project protect shop');
    await follow(web1, blockOf('docker-api#move-a-compose-project-to-another-host', 'project move'));
    await follow(web2, 'docker compose exec web cat /data/orders; docker compose down', /^tea$/m);
  });

  page('placement.md', async () => {
    await follow(web1, blockOf('clustering#where-a-volume-is-stored', 'host label'));
    await follow(web1, `${WHERE_IS_DB}; docker openebs volume rm --now db`, /^web2$/m);
    await follow(web1, blockOf('clustering#where-a-volume-is-stored', 'placement default'));
    await follow(web3, 'docker openebs placement default', /strategy=spread/);
  });

  page('hosts.md', async () => {
    await createVolume(web1, 'db', { size: '100M', host: 'web1' });
    await follow(web1, on('db', 'echo saved >/data/note'));
    await follow(
      web1,
      'docker openebs backup repo add nas /mnt/nas/backups; docker openebs backup create db',
    );
    await follow(web2, 'docker compose up -d; docker openebs project move shop web1; rm -r /srv/shop/*');
    await follow(web1, 'docker openebs backup create --project shop');
    await web1.powerOff();
    await waitFor('db is unavailable', async () => (await statusOf(web2, 'db')).state === 'unavailable', {
      ignoreErrors: true,
    });
    await follow(
      web2,
      blockOf('cluster#lose-reboot-or-retire-a-host', 'host rm').replace('--project shop', '$& --yes'),
    );
    await follow(web2, '! docker openebs backup restore db', /was lost with host web1[^]*add --yes/);
    await follow(web2, 'docker openebs backup restore db --yes --host web2');

    await follow(web2, blockOf('cluster#lose-reboot-or-retire-a-host', 'host drain'));
    await follow(web2, 'docker openebs host drain web2 --undo; docker openebs volume move db web2');
    await follow(web2, 'docker openebs project protect shop; docker openebs backup create --project shop');
    const leave = blockOf('cluster#lose-reboot-or-retire-a-host', 'cluster leave').trim();
    await startIdle(web2, 'single', 'db');
    await follow(web2, `! ${leave} --yes`, /has not left.*: single$/m);
    await follow(web2, 'docker stop single; docker compose stop');
    await follow(web2, `! ${leave}`, /to host web3.*: shop\n.*: db\nNOT moved.*: single[^]*add --yes/);
    await follow(web2, `${leave} --yes`, /host web2 has left/);
    await follow(web2, '/var/lib/openebs-cli/uninstall.sh');
    expect(await web2.ok('plugin', 'ls', '-q')).toBe('');
    await follow(web3, 'docker openebs project inspect shop', /^(?![^]*to protect it)[^]*daily/);
    await follow(
      web3,
      'docker start shop-web-1; docker openebs status || true',
      /^projects +0 of 1 rehearsed; not rehearsed: shop$/m,
    );
    await follow(web3, `${WHERE_IS_DB}; ${on('db', 'cat /data/note')}`, /^web3\nsaved$/m);
    await follow(web3, 'docker exec shop-web-1 cat /data/orders', /^tea$/m);
  });
});
