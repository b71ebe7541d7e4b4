/** A container that mounts the directory of its project writes files that would stop a parser. */
import { expect, it } from 'vitest';
import { Application, applicationHost, idleService } from '../../support/applications.js';
import { untilStatus } from '../../support/cli.js';
import { whyNoConda } from '../../support/conda.js';

const DOUBLING_VARIABLES = 'echo V0=x; for i in $(seq 60); do echo "V$i=\\$V$((i-1))\\$V$((i-1))"; done';
const DEEP_LISTS = `printf 'x: '; head -c 1500000 /dev/zero | tr '\\0' '['`;

it('reports them as gaps, and keeps serving volumes', async ({ skip }) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const host = await applicationHost('hostile');
  const shop = new Application(host, 'shop');
  const services = { app: idleService({ volumes: ['.:/app', 'data:/data'] }) };
  await shop.write({
    'compose.yaml': { include: ['more.yaml'], services, volumes: { data: { driver: 'openebs' } } },
    'more.yaml': { services: {} },
  });
  await shop.run(`
    docker compose up -d; mkdir /srv/backups; docker openebs backup repo add nas /srv/backups
    docker openebs project protect shop --yes`);
  const gaps = async (count: number) => {
    const isGap = ({ what }: { readonly what: string }) => what.includes('does not parse');
    const { findings } = await untilStatus(
      host,
      'the gaps',
      (now) => now.findings.filter(isGap).length === count,
    );
    return findings.map(({ what }) => what).join('\n');
  };

  await shop.inside('app', `(${DOUBLING_VARIABLES}) >/app/stack.env; (${DEEP_LISTS}) >/app/more.yaml`);
  await shop.run('docker openebs backup create --project shop');
  expect(await gaps(2)).toMatch(/\/srv\/shop\/stack\.env.*\/srv\/shop\/more\.yaml/s);
  await shop.run('docker run --rm --network none -v shop_data:/data lab touch /data/served');

  await shop.inside('app', 'rm /app/stack.env; echo "services: {}" >/app/more.yaml');
  await shop.run('docker openebs project inspect shop');
  await gaps(0);
});
