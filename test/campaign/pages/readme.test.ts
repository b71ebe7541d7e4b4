/** A new user has only README.md, and sets two hosts up from the source. */
import { afterAll, expect } from 'vitest';
import { tokenIn } from '../../support/cli.js';
import { closeAll } from '../../support/forming.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import { repository } from '../../support/lab-seed.js';
import { typeOk } from '../../support/new-user.js';
import { blockOf } from '../../support/pages.js';
import { inside, statusOf } from '../../support/product.js';
import { createSequence } from '../../support/sequence.js';

const DEMO = `${repository}/plugin/dev/demo.sh`;

const hosts: LabHost[] = [];
let first: LabHost;
let second: LabHost;

afterAll(() => closeAll(hosts));

/** Does what `make up` does after its build. A lab host cannot build, because it has no internet. */
async function startAsMakeUp(name: string): Promise<LabHost> {
  const host = await startLabHost({ name });
  hosts.push(host);
  await host.ok('tag', 'lab', 'postgres:18');
  await typeOk(host, `${repository}/build/release/*/install.sh`);
  expect(await typeOk(host, DEMO)).toMatch(/^hello from a container$[^]*read [A-Z][^]*All is well\./m);
  return host;
}

const step = createSequence();

step('make up leaves no volume, container or image of its demonstration', async () => {
  first = await startAsMakeUp('first');
  const lists = 'docker ps -a; docker images; docker volume ls; docker openebs volume ls --deleted';
  expect(await typeOk(first, lists)).not.toMatch(/openebs[-/]demo/);
});

step('a container uses a volume', async () => {
  await typeOk(first, `set -e\n${blockOf('../README', 'docker volume create')}`);
  await inside(first, 'pg', 'echo first >/var/lib/postgresql/note');
});

step('a second host joins, and mounts that volume', async () => {
  second = await startAsMakeUp('second');
  const init = blockOf('../README', 'cluster init').replace('10.0.0.1', first.address);
  await typeOk(second, 'docker openebs cluster join -', `${tokenIn(await typeOk(first, init))}\n`);
  const [onFirst = '', onSecond = ''] = blockOf('../README', 'docker stop pg').split('\n');
  await typeOk(first, onFirst);
  await typeOk(second, onSecond);
  expect(await inside(second, 'pg', 'cat /var/lib/postgresql/note')).toBe('first');
  expect(await statusOf(second, 'db')).toMatchObject({ access: 'iscsi', error: '' });
});

step('the demonstration of an upgrade works in the cluster, and causes no problem', async () => {
  await typeOk(first, DEMO);
  expect(await typeOk(second, 'docker openebs status')).not.toContain('demo');
  expect(await second.ok('volume', 'ls', '-q', '--filter', 'name=demo')).toBe('');
});
