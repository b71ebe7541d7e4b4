/** A project runs on one host, and its files are on the host where Compose ran. */
import { expect, it, onTestFinished } from 'vitest';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { clusterSocket } from '../../support/cluster-api.js';
import { whyNoConda } from '../../support/conda.js';
import { closeAll, initCluster, joinCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';

it.skipIf(whyNoConda !== null)(
  'a rollback writes the files on the host that has them',
  async () => {
    const hosts: LabHost[] = [];
    onTestFinished(() => closeAll(hosts));
    for (const name of ['one', 'two']) hosts.push(await startApplicationHost(name, { CLUSTER_API: 'on' }));
    const [one, two] = hosts as [LabHost, LabHost];
    await joinCluster(two, await initCluster(one, 1));
    const [home, there] = [new Application(one, 'shop'), new Application(two, 'shop')];
    const app = idleService({ environment: { WORD: '${WORD}' }, labels: { 'openebs.node': 'two' } });
    await home.write({ 'compose.yaml': { services: { app } }, '.env': 'WORD=old\n' });
    const up = `DOCKER_HOST=${clusterSocket} docker compose up -d`;
    await home.run(`${up}; docker openebs snapshot create -p shop good --yes; echo WORD=new >.env; ${up}`);
    expect(await there.inside('app', 'echo $WORD')).toBe('new');

    const printed = await there.run('docker openebs snapshot rollback -p shop --at good --yes');
    expect(printed).toContain('rolled back /srv/shop/.env');
    expect([await home.run('cat .env'), await there.run('ls -A')]).toEqual(['WORD=old', '']);
    expect(await there.inside('app', 'echo $WORD')).toBe('old');
  },
  900_000,
);
