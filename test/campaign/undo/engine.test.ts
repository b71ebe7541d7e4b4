/** Docker passes the suite of the fake engine of projects. */
import { afterAll, beforeAll } from 'vitest';
import { createProjectEngine } from '../../../src/docker/project-engine.js';
import { describeProjectEngine } from '../../contract/engine-contract.js';
import { ctx } from '../../fakes/volume-host.js';
import { type LabHost, startLabHost } from '../../support/lab.js';

let host: LabHost;

beforeAll(async () => {
  host = await startLabHost({ name: 'engine' });
});

afterAll(() => host.close());

describeProjectEngine('of Docker', ctx, () => ({
  engine: createProjectEngine(host.socket),
  image: 'lab:latest',
}));
