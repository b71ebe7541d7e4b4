/**
 * Installs and removes the release archive on a host that has Docker, but neither Node nor this source code.
 * registry.test.ts upgrades a plugin, and removes it without its data. upgrades.test.ts has the upgrades
 * from an archive.
 */
import { afterAll, beforeAll, expect } from 'vitest';
import type { LabHost } from '../../support/lab.js';
import { startHostWithRelease, type, typeOk } from '../../support/new-user.js';
import { createVolume, runOn, startIdle, statusOf } from '../../support/product.js';
import { createSequence } from '../../support/sequence.js';

let host: LabHost;

beforeAll(async () => {
  host = await startHostWithRelease();
});

afterAll(async () => {
  await host.close();
});

const sh = (script: string) => type(host, script);
const step = createSequence();

step('install.sh installs the plugin with the given settings, and volumes work', async () => {
  const { code, stdout, stderr } = await sh('/var/lib/release/install.sh NODE_ID=rack-1 CLUSTER_API=on');
  expect(code, stdout + stderr).toBe(0);
  expect(stdout).toContain('docker volume create -d openebs');
  await createVolume(host, 'db');
  expect((await sh('docker --context openebs volume ls -q')).stdout).toMatch(/^db$/m);
  await runOn(host, 'db', 'echo kept > /data/note');
  expect(await statusOf(host, 'db')).toMatchObject({ node: 'rack-1', error: '' });
  expect((await sh('docker openebs status')).stdout).toContain('All is well.');
});

step('install.sh restores the previous settings if the plugin does not start with the new ones', async () => {
  const { code, stderr } = await sh('/var/lib/release/install.sh DEFAULT_SIZE=3X');
  expect(code).toBe(1);
  expect(stderr).toEqual(expect.stringMatching(/DEFAULT_SIZE=3X.*The previous settings are restored/));
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
});

const UNINSTALL = '/var/lib/release/uninstall.sh';
const PROJECTS = { blog: 'blog_data', shop: '/var/lib/srv/shop/data' };
const atTerminal = (answer: string) => type(host, `script -qec ${UNINSTALL} /dev/null`, `${answer}\n`);
const driversOfVolumes = () => host.ok('volume', 'ls', '--format', '{{.Name}} {{.Driver}}');

/** This host has no Compose, so the container gets its labels by hand. */
async function startProject(name: string, source: string): Promise<void> {
  const directory = `/var/lib/srv/${name}`;
  const labels = Object.entries({
    project: name,
    service: 'app',
    oneoff: 'False',
    'container-number': '1',
    'config-hash': '0',
    'project.working_dir': directory,
    'project.config_files': `${directory}/compose.yaml`,
  }).map(([label, value]) => `--label com.docker.compose.${label}=${value}`);
  const isVolume = !source.startsWith('/');
  const file = {
    services: { app: { image: 'lab', volumes: [`${isVolume ? 'data' : source}:/data`] } },
    volumes: isVolume ? { data: {} } : {},
  };
  const ofVolume = `--label com.docker.compose.project=${name} --label com.docker.compose.volume=data`;
  await host.shellOk(`mkdir -p ${directory}; echo '${JSON.stringify(file)}' >${directory}/compose.yaml
    ${isVolume ? `docker volume create ${ofVolume}` : 'mkdir'} ${source}
    docker run -d --name ${name} --network none --stop-signal KILL ${labels.join(' ')} -v ${source}:/data lab sleep infinity`);
}

step('uninstall.sh names the protected projects, and changes nothing without consent', async () => {
  for (const [name, source] of Object.entries(PROJECTS)) {
    await startProject(name, source);
    await typeOk(host, `docker openebs project protect ${name} --yes -o backup=none`);
    await host.ok('exec', name, 'sh', '-c', `echo new in ${name} >/data/note`);
  }
  const before = await driversOfVolumes();
  for (const refused of [
    await sh(`${UNINSTALL} 2>&1`),
    await sh(`${UNINSTALL} --purge 2>&1`),
    await atTerminal('n'),
  ]) {
    expect(refused.code).toBe(1);
    expect(refused.stdout).toMatch(/protected projects: blog shop.*nothing was changed/);
  }
  expect(await driversOfVolumes()).toBe(before);
  expect((await sh(`${UNINSTALL} --ignore-projects`)).stderr).toContain('docker stop blog shop');
});

step(
  'without the plugin it refuses too, and --ignore-projects keeps their data for a new installation',
  async () => {
    await sh('docker stop blog shop; docker plugin disable --force openebs');
    const refused = await sh(`${UNINSTALL} --unprotect`);
    expect(refused.code).toBe(1);
    expect(refused.stderr).toMatch(/protected projects: blog shop.*the plugin does not answer/);
    await typeOk(host, `${UNINSTALL} --ignore-projects`);
    expect(await host.ok('plugin', 'ls', '-q')).toBe('');
    await typeOk(host, '/var/lib/release/install.sh NODE_ID=rack-1 && docker start blog shop');
  },
);

step('at a terminal it unprotects the projects, which then run without the plugin', async () => {
  const { code, stdout } = await atTerminal('y');
  expect(code, stdout).toBe(0);
  expect(await host.ok('plugin', 'ls', '-q')).toBe('');
  await host.ok('restart', 'blog', 'shop');
  expect(await host.ok('exec', 'blog', 'cat', '/data/note')).toBe('new in blog');
  expect(await host.shellOk(`cat ${PROJECTS.shop}/note`)).toBe('new in shop');
});

step('--unprotect does that without a question', async () => {
  await typeOk(host, '/var/lib/release/install.sh NODE_ID=rack-1');
  await typeOk(host, 'docker openebs project protect shop --yes -o backup=none');
  await host.ok('exec', 'shop', 'sh', '-c', 'echo newer >/data/note');
  await typeOk(host, `${UNINSTALL} --unprotect`);
  expect(await host.shellOk(`cat ${PROJECTS.shop}/note`)).toBe('newer');
  await typeOk(host, 'docker rm -f blog shop; /var/lib/release/install.sh NODE_ID=rack-1');
});

step('uninstall.sh refuses while a volume is in use', async () => {
  await startIdle(host, 'database', 'db');
  const refused = await sh('/var/lib/release/uninstall.sh');
  expect(refused).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('docker stop database') as string,
  });
  await host.ok('rm', '-f', 'database');
});

step(
  'uninstall.sh --purge deletes the volumes, but keeps files that a user has mounted in the pools directory',
  async () => {
    await host.ok('create', '--name', 'stopped', '-v', 'db:/data', 'lab');
    // In the place of a pool, the user has mounted a folder of the same disk.
    await host.shellOk(`
    mkdir -p '/var/lib/my files' '/var/lib/openebs/pools/my files'
    echo kept >'/var/lib/my files/note'
    mount --bind '/var/lib/my files' '/var/lib/openebs/pools/my files'`);
    const elsewhere = await sh('DOCKER_HOST=tcp://127.0.0.1:1 /var/lib/release/uninstall.sh --purge');
    expect(elsewhere.code).toBe(1);
    expect(elsewhere.stderr).toEqual(expect.stringContaining('not the one on this host'));
    expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
    // The engine does not list the volumes of a disabled plugin.
    await host.ok('plugin', 'disable', '--force', 'openebs');
    const { code, stdout, stderr } = await sh('/var/lib/release/uninstall.sh --purge');
    expect(code, stdout + stderr).toBe(0);
    expect(await host.ok('ps', '-aq')).toBe('');
    expect(await host.shellOk('find /var/lib/openebs -type f')).toBe('/var/lib/openebs/pools/my files/note');
  },
);
