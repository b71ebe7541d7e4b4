/**
 * Three hosts with a little of everything, for the tests of the dashboard and the pictures of the
 * documentation.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { addRepository, startSftpServer } from './backup-servers.js';
import { openebsOk, withCli } from './cli.js';
import { failure } from './exec.js';
import { initCluster, joinCluster, waitForVoters } from './forming.js';
import { type LabHost, startLabHost } from './lab.js';
import { createVolume, runOn, startProductHost } from './product.js';

export type ThreeHosts = [web1: LabHost, web2: LabHost, web3: LabHost];

/**
 * `shop` runs on web1, with a standby and its data on web3. `blog` runs on web2, where `uploads` has no
 * backup.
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
  await startProject(web1, 'shop', ['orders'], 8080);
  await startProject(web2, 'blog', ['posts', 'uploads'], 8081);
  const offsite = await startLabHost({ name: 'offsite', images: false });
  hosts.push(offsite);
  await addRepository(web1, 'offsite', await startSftpServer(offsite));
  await openebsOk(web1, 'snapshot create orders before-update --yes');
  for (const name of ['orders', 'posts', 'notes']) await openebsOk(web1, `backup create ${name} --yes`);
  return [web1, web2, web3];
}

async function startProject(
  host: LabHost,
  name: string,
  volumes: readonly string[],
  port: number,
): Promise<void> {
  const labels = {
    SERVICE_NAME: name,
    'traefik.enable': 'true',
    [`traefik.http.routers.${name}.rule`]: `Host(\`${name}.example.com\`)`,
    ...(name === 'shop' && { 'openebs.failover': 'true' }),
  };
  const services = {
    web: { image: 'lab', container_name: `${name}-web`, ports: [`${String(port)}:80`], labels },
    db: { image: 'lab', container_name: `${name}-db`, volumes: volumes.map((one) => `${one}:/${one}`) },
  };
  const external = Object.fromEntries(volumes.map((one) => [one, { external: true }]));
  const directory = join(host.dir, name);
  mkdirSync(directory);
  writeFileSync(
    join(directory, 'docker-compose.yml'),
    JSON.stringify({ version: '3', services, volumes: external }),
  );
  const result = await host.compose(directory, 'up', '-d');
  if (result.code !== 0) throw new Error(failure('compose up', result));
}
