/** What the programs get that the commands about copies start. A script stands in for `docker`. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { runCheck } from '../../../../src/services/copies/cli/check.js';
import { compose } from '../../../../src/services/copies/cli/docker.js';
import { servicesOf, toComposeProject } from '../../../../src/services/projects/cli/deployment.js';
import { stub } from '../../../support/stub.js';

const { signal } = new AbortController();
let directory: string;

function fakeDocker(script: string): void {
  writeFileSync(join(directory, 'docker'), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
}

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'programs-'));
  vi.stubEnv('PATH', `${directory}:${process.env['PATH']!}`);
});
afterEach(() => {
  vi.unstubAllEnvs();
  rmSync(directory, { recursive: true });
});

it("gives Compose the project's HOME and PWD, and the caller's settings of Docker", async () => {
  // A shell would replace a PWD that is not its directory.
  fakeDocker(
    "tr '\\0' '\\n' </proc/$$/environ | grep -E '^(HOME|PWD|DOCKER_CONFIG)=' | sort | xargs | tr ' ' , | sed 's/^/web /'",
  );
  vi.stubEnv('HOME', '/root');
  const source = { directory: '/home/anna/shop', files: [], envFiles: [] };
  const project = toComposeProject(
    { view: stub({ name: 'shop', source }) },
    { dockerConfig: '/root/.docker' },
  );
  const variables = 'DOCKER_CONFIG=/root/.docker,HOME=/home/anna,PWD=/home/anna/shop';
  expect((await compose(project, ['config'], { signal })).output).toBe(`web ${variables}\n`);
  // Snapshots, rollbacks and moves ask this way.
  expect(await servicesOf(project, { services: { web: {} } })).toMatchObject([{ hash: variables }]);
});

it.each([
  ['docker compose exec app test -f /x', 'trial /trial/compose.yaml compose exec app test -f /x'],
  ['docker ps -f name=x', '/trial/compose.yaml ps -f name=x'],
  ['docker compose -f compose.yaml run tests', 'would mean the real project'],
  ['docker compose --ansi never --project-name=shop up', 'would mean the real project'],
  ['docker-compose -f compose.yaml down -v', 'would mean the real project'],
  ['docker-compose ps', 'trial /trial/compose.yaml compose ps'],
])('lets a check reach only the copy with Compose: %s', async (check, printed) => {
  fakeDocker('echo $COMPOSE_PROJECT_NAME $COMPOSE_FILE "$@"');
  vi.stubEnv('COMPOSE_PROJECT_NAME', 'shop');
  const { isOk, lastLines } = await runCheck({ name: 'trial', directory: '/trial', ports: [] }, check, {
    signal,
  });
  expect([isOk, lastLines]).toEqual(
    printed.includes('/trial') ? [true, [printed]] : [false, [expect.stringContaining(printed)]],
  );
});
