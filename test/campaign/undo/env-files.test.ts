/** A rollback restores the env file of a project, whatever its name is. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import type { LabHost } from '../../support/lab.js';

let host: LabHost;

describe.skipIf(whyNoConda !== null)('after the rollback of an update, "up" changes nothing', () => {
  beforeAll(async () => {
    host = await startApplicationHost('env-files');
  });

  afterAll(() => host.close());

  it.each([
    ['relative', 'conf/prod.env', 'docker compose --env-file conf/prod.env up -d'],
    ['outside', '/srv/shared.env', 'docker compose --env-file ../shared.env up -d'],
    // As Portainer: Compose gets the variables, but no label names the file.
    ['stack', 'stack.env', 'env $(cat stack.env) docker compose up -d'],
  ])('in project %s with %s', async (name, file, up) => {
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
});
