/** Which containers an operation may stop, by the answers of a fake engine. */
import { afterEach, beforeEach, expect, it } from 'vitest';
import { createEngine } from '../../../src/docker/engine.js';
import { type FakeEngine, packedImage, startFakeEngine } from '../../fakes/engine-server.js';
import { ctx } from '../../fakes/volume-host.js';

let fake: FakeEngine;

beforeEach(async () => {
  fake = await startFakeEngine();
});

afterEach(() => fake.close());

interface Container {
  readonly mount?: object;
  readonly State?: object;
  readonly HostConfig?: object;
  readonly Labels?: object;
}

/** Returns what the plugin makes of these containers, all of which the engine lists for the volume `db`. */
async function usersAmong(containers: Readonly<Record<string, Container>>) {
  const inspected = Object.entries(containers).map(([Id, { mount, State, HostConfig = {}, Labels }]) => ({
    Id,
    Name: `/${Id}`,
    Mounts: [{ Name: 'db', Driver: 'openebs:latest', ...mount }],
    State: { Running: true, StartedAt: '2026-01-01T00:00:00Z', Error: '', ...State },
    HostConfig,
    Config: { Labels },
  }));
  const answer = (path: string, body: unknown) => {
    fake.handle('GET', path, (_request, response) => {
      response.setHeader('Content-Type', 'application/json').end(JSON.stringify(body));
    });
  };
  answer('/containers/json', inspected);
  for (const container of inspected) answer(`/containers/${container.Id}/json`, container);
  const users = await createEngine(fake.socketPath, packedImage).runningUsers(ctx, ['db']);
  return Object.fromEntries(users.map(({ name, blocker }) => [name, blocker]));
}

it('finds only containers that run with this very volume', async () => {
  const users = await usersAmong({
    app: {},
    crashing: { State: { Restarting: true } },
    ended: { State: { Running: false } },
    similar: { mount: { Name: 'db2' } },
    local: { mount: { Driver: 'local' } },
  });
  expect(users).toEqual({ app: null, crashing: null });
});

it('says why a container would not be the same after a restart', async () => {
  const users = await usersAmong({
    once: { HostConfig: { AutoRemove: true } },
    held: { State: { Paused: true } },
    task: { Labels: { 'com.docker.swarm.task.id': 'x' } },
  });
  expect(users).toEqual({ once: 'autoRemove', held: 'paused', task: 'swarm' });
});
