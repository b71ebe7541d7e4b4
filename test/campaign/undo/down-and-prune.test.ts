/** A common way to update: remove all containers, prune all that Docker can, and start the new version. */
import { expect, it } from 'vitest';
import { Application, applicationHost, idleService } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import { waitFor } from '../../support/exec.js';
import { PRUNE_ALL } from '../../support/prunes.js';
import { updatesOf } from '../../support/updates.js';

const VERSIONS = 2;
/** The first replica ends at once, and the other one takes 4 s. */
const program = 'mkdir /data/$$VERSION || pause=4; trap "sleep $${pause:-0}; exit" TERM; sleep 100000 & wait';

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
  const pins = () => host.ok('ps', '--quiet', '--filter', 'name=openebs-undo-');

  for (let version = 1; version <= VERSIONS; version += 1) {
    const images = await shop.run("docker image inspect --format '{{.Id}}' web db");
    await shop.run(`docker compose down && ${PRUNE_ALL}`);
    const kept = await shop.run('docker images --quiet --no-trunc');
    expect
      .soft(
        images.split('\n').filter((id) => !kept.includes(id)),
        'the lost images',
      )
      .toEqual([]);
    await build(version);
    await shop.run('docker compose up -d');
    expect(await updatesOf(host, 'shop')).toHaveLength(version);
  }
  await shop.run('docker openebs snapshot rollback --project shop --yes');
  const versions = await shop.run(
    "for id in $(docker compose ps -q); do docker exec $id sh -c 'echo $VERSION'; done",
  );
  expect(versions.split('\n')).toEqual(Array.from({ length: 3 }, () => String(VERSIONS - 1)));

  // Without a slow container, the prune follows the stop signal within a fraction of a second.
  const pinsOfDb = async () =>
    host.ok('ps', '--quiet', '--filter', 'name=openebs-undo-', '--filter', 'ancestor=db');
  for (let round = 1; round <= 5; round += 1) {
    await waitFor('the image of a running container has no pin', async () => (await pinsOfDb()) === '');
    await shop.run(`docker compose down db && ${PRUNE_ALL}; docker compose up -d db`);
  }

  await shop.run('docker openebs project unprotect --yes');
  await waitFor('the pins are gone', async () => (await pins()) === '');
});
