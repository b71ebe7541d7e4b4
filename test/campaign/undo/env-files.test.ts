/** A rollback restores the env file of a project, whatever its name is. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import type { LabHost } from '../../support/lab.js';

let host: LabHost;

describe.skipIf(whyNoConda !== null)('the rollback of an update', () => {
  beforeAll(async () => {
    host = await startApplicationHost('env-files');
  });

  afterAll(() => host.close());

  it.each([
    ['relative', 'conf/prod.env', 'docker compose --env-file conf/prod.env up -d'],
    ['outside', '/srv/shared.env', 'docker compose --env-file ../shared.env up -d'],
    // As Portainer: Compose gets the variables, but no label names the file.
    ['stack', 'stack.env', 'env $(cat stack.env) docker compose up -d'],
  ])('of project %s restores %s, so that "up" changes nothing', async (name, file, up) => {
    const project = new Application(host, name);
    const app = idleService({ environment: { WORD: '${WORD}' }, volumes: ['data:/data'] });
    const volumes = { data: { driver: 'openebs', driver_opts: { size: '64M' } } };
    await project.write({ 'compose.yaml': { services: { app }, volumes }, [file]: 'WORD=old\n' });
    await project.run(`${up}; docker openebs project protect ${name} --yes -o backup=none
      echo WORD=new >${file}; ${up}`);
    expect(await project.inside('app', 'echo $WORD')).toBe('new');

    const printed = await project.run(`docker openebs snapshot rollback -p ${name} --yes`);
    expect(await project.run(`cat ${file}`), printed).toBe('WORD=old');
    const id = () => host.ok('inspect', '--format', '{{.Id}}', `${name}-app-1`);
    const restored = await id();
    await project.run(up);
    expect([await id(), await project.inside('app', 'echo $WORD')]).toEqual([restored, 'old']);
  });

  it("restores stack.env in Portainer's volume", async () => {
    const stack = new Application(host, 'managed');
    const label = '--label com.docker.compose';
    const inPortainer = (script: string) => `docker exec portainer sh -c 'cd /data/compose/7; ${script}'`;
    const deploy = (word: string) => `${inPortainer(`echo WORD=${word} >stack.env`)}
      docker run -d --name managed-app-1 --network none --stop-signal KILL -e WORD=${word} -v managed_data:/data \
        ${label}.project=managed ${label}.service=app ${label}.oneoff=False ${label}.config-hash=${word} \
        ${label}.project.working_dir=/data/compose/7 ${label}.project.config_files=/data/compose/7/docker-compose.yml lab`;
    await stack.run(`docker tag lab portainer/portainer-ce
      docker run -d --name portainer --network none -v /var/run/docker.sock:/var/run/docker.sock -v portainer:/data portainer/portainer-ce
      docker exec portainer mkdir -p /data/compose/7; ${inPortainer('echo "services: { app: {} }" >docker-compose.yml')}
      docker volume create -d openebs -o size=64M ${label}.project=managed managed_data
      ${deploy('old')}; docker openebs project protect managed --yes -o backup=none
      docker rm -f managed-app-1; ${deploy('new')}`);
    const printed = await stack.run('docker openebs snapshot rollback -p managed --yes');
    expect(await stack.run(inPortainer('cat stack.env')), printed).toBe('WORD=old');
    expect(await stack.inside('app', 'echo $WORD')).toBe('old');
  });
});
