/** What `project update` expects of each service after its start. */
import { expect, it } from 'vitest';
import { expectationsOf, type NextVersion } from '../../../../src/services/copies/cli/next-version.js';
import { stub } from '../../../support/stub.js';

it('waits for the end of a job, and takes the end of a daemon for a failure', () => {
  const services = {
    web: { depends_on: { awaited: { condition: 'service_completed_successfully' } } },
    awaited: {},
    seed: {},
    stopped: { restart: 'unless-stopped' },
    added: {},
    server: { ports: [] },
  };
  const states = { web: 'running', seed: 'ended', stopped: 'ended' } as const;
  const next = stub<NextVersion>({
    model: { services },
    services: Object.keys(services).map((name) => stub({ name })),
    containers: Object.entries(states).map(([service, state]) => stub({ service, state })),
  });
  expect(expectationsOf(next)).toEqual({
    web: 'daemon',
    awaited: 'job',
    seed: 'job',
    stopped: 'either',
    added: 'job or healthy',
    server: 'either',
  });
});
