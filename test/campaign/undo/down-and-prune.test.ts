/** A common way to update: remove all containers, prune all that Docker can, and start the new version. */
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { Application, applicationHost, idleService } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import { waitFor } from '../../support/exec.js';
import { registryPort, startRegistry } from '../../support/lab-seed.js';
import { PRUNE_ALL } from '../../support/prunes.js';
import { updatesOf } from '../../support/updates.js';

const VERSIONS = 2;
/** While `slow` exists, only the first replica that gets its signal ends. */
const program = `trap 'mkdir /data/slow/first || while [ -d /data/slow ]; do sleep 0.1; done; exit' TERM
  sleep 100000 & wait`;

it('undoes an update after "down" and a prune, with all replicas', async ({ skip }) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const host = await applicationHost('prune');
  const shop = new Application(host, 'shop');
  const build = (version: number) =>
    shop.run(`docker create --name building lab
      for image in web db; do
        docker commit --change 'LABEL prunable=yes' --change 'ENV VERSION=${String(version)}' building $image
      done
      docker rm building`);
  const service = { network_mode: undefined, stop_signal: 'SIGTERM', volumes: ['./data:/data'] };
  const web = idleService({ ...service, image: 'web', scale: 2, command: ['sh', '-c', program] });
  const db = idleService({ ...service, image: 'db', init: true });
  await shop.write({ 'compose.yaml': { services: { web, db } }, 'data/app.db': 'tea' });
  await build(0);
  await shop.run(
    'docker compose up -d; docker openebs project protect --yes --convert ./data -o backup=none',
  );
  const pins = (filter = 'status=running') =>
    host.ok('ps', '--quiet', '--filter', 'name=openebs-undo-', '--filter', filter);

  for (let version = 1; version <= VERSIONS; version += 1) {
    const images = await shop.run("docker image inspect --format '{{.Id}}' web db");
    const pruning = shop.run(`mkdir data/slow; docker compose down --timeout 200 && ${PRUNE_ALL}`);
    await waitFor('the definition has lost a replica', async () => {
      const { containers } = JSON.parse(await shop.run('cat /var/lib/openebs/projects/shop/definition.json'));
      return containers.length === 2;
    });
    for (const image of images.split('\n'))
      await waitFor('the image has a pin', async () => (await pins(`ancestor=${image}`)) !== '');
    await shop.run('rm -r data/slow');
    await pruning;
    const kept = await shop.run('docker images --quiet --no-trunc');
    expect(kept.split('\n')).toEqual(expect.arrayContaining(images.split('\n')));
    await build(version);
    await shop.run('docker compose up -d');
    expect(await updatesOf(host, 'shop')).toHaveLength(version);
  }
  await shop.run('docker openebs snapshot rollback --project shop --yes');
  const versions = await shop.run(
    "for id in $(docker compose ps -q); do docker exec $id sh -c 'echo $VERSION'; done",
  );
  expect(versions.split('\n')).toEqual(Array.from({ length: 3 }, () => String(VERSIONS - 1)));

  // No registry has these images, so they survive even if the plugin is too slow to notice the stop.
  const images = await shop.run('docker inspect --format {{.Image}} $(docker compose ps -q) | sort -u');
  for (const image of images.split('\n'))
    await waitFor('the image has a pin', async () => (await pins(`ancestor=${image}`)) !== '');
  await shop.run(`docker rm --force $(docker compose ps -q) && ${PRUNE_ALL}`);
  expect((await shop.run('docker images --quiet --no-trunc')).split('\n')).toEqual(
    expect.arrayContaining(images.split('\n')),
  );

  await shop.run('docker openebs project protect --yes -o updates=none');
  await waitFor('the pins are gone', async () => (await pins()) === '');
});

it('pulls the image of a snapshot that a prune has taken, although its tag has moved', async ({ skip }) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const host = await applicationHost('pull');
  await startRegistry(host, join(host.dir, 'registry'));
  const shop = new Application(host, 'shop');
  const image = `127.0.0.1:${String(registryPort)}/web`;
  const deploy = (version: number) =>
    shop.run(`docker create --name building lab
      docker commit --change 'LABEL prunable=yes' --change 'ENV VERSION=${String(version)}' building ${image}
      docker rm building; docker push ${image}; docker compose up -d`);
  await shop.write({
    'compose.yaml': { services: { web: idleService({ image, init: true, volumes: ['./data:/data'] }) } },
    'data/app.db': 'tea',
  });
  await deploy(0);
  const first = await shop.run(`docker image inspect --format {{.Id}} ${image}`);
  await shop.run(`docker openebs project protect --yes --convert ./data -o backup=none
    docker openebs snapshot create --project shop good`);
  await deploy(1);
  await deploy(2);
  await waitFor('a prune takes the first image', async () => {
    await shop.run(PRUNE_ALL);
    return !(await shop.run('docker images --quiet --no-trunc')).includes(first);
  });
  await shop.run('docker openebs snapshot rollback --project shop --at good --yes');
  expect(await shop.run('docker inspect --format {{.Image}} $(docker compose ps -q)')).toBe(first);
});
