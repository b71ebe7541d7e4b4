/**
 * What users do with a project after `protect`: tools with a profile, a new directory, a restore elsewhere.
 */
import { expect, it } from 'vitest';
import { Application, applicationHost, idleService } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';

it('follows services without containers, a moved directory and a restore', async ({ skip }) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const host = await applicationHost('edits');
  const shop = new Application(host, 'shop');
  const services = {
    app: idleService({
      volumes: [{ type: 'bind', source: './var/data', target: '/data/' }, './cache:/cache'],
    }),
    dump: idleService({ profiles: ['tools'], restart: 'no', volumes: ['./var/data:/in:ro', './dumps:/out'] }),
  };
  await shop.write({ 'compose.yaml': { name: 'shop', services }, 'var/data/file': 'rows' });
  await shop.run(`
    docker compose up -d; mkdir /srv/backups; docker openebs backup repo add nas /srv/backups
    docker openebs project protect shop --yes --exclude ./cache; docker compose up -d
    docker openebs backup create --project shop
    docker compose run --rm dump cp /in/file /out/
    docker openebs backup create --project shop`);

  await shop.run(
    'docker compose down; docker openebs backup restore --project shop --files-in /srv/copy --yes',
  );
  expect(await shop.run('cd /srv/copy/shop; cat dumps/file; echo; cat var/data/file')).toBe('rows\nrows');

  await shop.run('mv /srv/copy/shop /srv/moved');
  const moved = new Application(host, 'moved');
  await moved.run('docker compose up -d');
  expect(await moved.run('docker openebs project inspect shop')).toMatch(
    /^\/srv\/moved\/cache .* left out$/m,
  );
  await moved.run('docker openebs project unprotect shop --yes');
  expect(await moved.run('cat var/data/file; ! mountpoint -q var/data; [ ! -e /srv/copy/shop ]')).toBe(
    'rows',
  );
});
