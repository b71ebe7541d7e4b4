/** Docker passes the suite of the fake engine. */
import { afterAll, beforeAll } from 'vitest';
import { openEngine } from '../../../src/docker/engine-call.js';
import { HttpDockerClient } from '../../../src/docker/http-client.js';
import { describeEngine } from '../../contract/engine-contract.js';
import { ctx } from '../../fakes/volume-host.js';
import { type LabHost, startLabHost } from '../../support/lab.js';

let host: LabHost;

beforeAll(async () => {
  host = await startLabHost({ name: 'engine' });
});

afterAll(() => host.close());

describeEngine('of Docker', ctx, () => ({
  engine: new HttpDockerClient(openEngine(host.socket)),
  image: 'lab:latest',
}));
