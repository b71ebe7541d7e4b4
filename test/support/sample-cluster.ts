/**
 * Three hosts with a little of everything, for the tests of the dashboard and the pictures of the
 * documentation.
 */
import { agreeing } from './applications.js';
import { addRepository, startSftpServer } from './backup-servers.js';
import { openebsOk, withCli } from './cli.js';
import { ComposeProject, installCompose } from './compose-project.js';
import { waitFor } from './exec.js';
import { initCluster, joinCluster, waitForVoters } from './forming.js';
import { type LabHost, startLabHost } from './lab.js';
import { createVolume, runOn, startProductHost } from './product.js';

export type ThreeHosts = [web1: LabHost, web2: LabHost, web3: LabHost];

/**
 * `shop` runs on web1, with a standby and its data on web3. It is protected, and has had an update and a
 * rehearsal. `blog` runs on web2, where `uploads` has no backup. Needs micromamba (`whyNoConda`).
 * @param hosts gets each host at its start, so that the caller can close them after a failure
 */
export async function startSampleCluster(hosts: LabHost[]): Promise<ThreeHosts> {
  for (const name of ['web1', 'web2', 'web3'])
    hosts.push(
      await startProductHost(
        { name, bootScript: withCli() },
        { CLUSTER_API: 'on', POLICIES: 'services,traefik' },
      ),
    );
  const [web1, web2, web3] = hosts as ThreeHosts;
  const token = await initCluster(web1);
  for (const host of [web2, web3]) await joinCluster(host, token);
  await waitForVoters(web1, 3);
  for (const [host, name, size, usedMib] of [
    [web3, 'orders', '256M', 90],
    [web2, 'posts', '128M', 20],
    [web2, 'uploads', '128M', 70],
    [web1, 'notes', '128M', 8],
  ] as const) {
    await createVolume(host, name, { size });
    await runOn(host, name, `head -c ${String(usedMib)}M /dev/urandom > /data/.content`);
  }
  const shop = await startProject(web1, 'shop', ['orders'], 8080);
  await startProject(web2, 'blog', ['posts', 'uploads'], 8081);
  await shop.run(agreeing('docker openebs project protect shop'));
  const offsite = await startLabHost({ name: 'offsite', images: false });
  hosts.push(offsite);
  await addRepository(web1, 'offsite', await startSftpServer(offsite));
  for (const name of ['--project shop', 'posts', 'notes'])
    await openebsOk(web1, `backup create ${name} --yes`);
  await openebsOk(web1, 'backup verify --project shop');
  // The schedule starts within a minute. It must not run in the middle of the update, or of a test.
  await waitFor(
    'the scheduled backup of shop has run',
    async () => /scheduled backup +shop .*succeeded/.test(await openebsOk(web1, 'operation ls')),
    { everyMs: 3000 },
  );
  await shop.run('docker openebs snapshot create --project shop --yes');
  await shop.run('sed -i s/shop:1.4/shop:1.5/ compose.yaml && docker compose up -d');
  return [web1, web2, web3];
}

async function startProject(
  host: LabHost,
  name: string,
  volumes: readonly string[],
  port: number,
): Promise<ComposeProject> {
  await installCompose(host, '5.5.1');
  const id = await host.ok('create', 'lab');
  for (const tag of ['1.4', '1.5'])
    await host.ok('commit', '--change', `ENV VERSION=${tag}`, id, `${name}:${tag}`);
  await host.ok('rm', id);
  const labels = {
    SERVICE_NAME: name,
    'traefik.enable': 'true',
    [`traefik.http.routers.${name}.rule`]: `Host(\`${name}.example.com\`)`,
    ...(name === 'shop' && { 'openebs.failover': 'true' }),
  };
  const services = {
    web: {
      image: `${name}:1.4`,
      init: true,
      container_name: `${name}-web`,
      ports: [`${String(port)}:80`],
      labels,
    },
    db: {
      image: 'lab',
      init: true,
      container_name: `${name}-db`,
      volumes: volumes.map((one) => `${one}:/${one}`),
    },
  };
  const external = Object.fromEntries(volumes.map((one) => [one, { external: true }]));
  const project = new ComposeProject(host, name);
  project.write('compose.yaml', { name, services, volumes: external });
  await project.run('docker compose up -d');
  return project;
}
