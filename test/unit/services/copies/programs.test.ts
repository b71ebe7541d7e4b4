/** What the programs get that the commands about copies start. A script stands in for `docker`. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { compose } from '../../../../src/services/copies/cli/docker.js';
import * as sources from '../../../../src/docker/compose-source.js';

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
  fakeDocker('echo $HOME $PWD $DOCKER_CONFIG');
  vi.stubEnv('HOME', '/root');
  vi.stubEnv('DOCKER_CONFIG', undefined);
  const source = { directory, files: [], envFiles: [] };
  const { shellVariablesOf } = sources;
  vi.spyOn(sources, 'shellVariablesOf').mockImplementation(
    (given) =>
      new Map([...shellVariablesOf({ ...given, directory: '/home/anna/shop' }), ...shellVariablesOf(given)]),
  );
  const { output } = await compose({ name: 'shop', source }, ['config'], { signal });
  expect(output).toBe(`/home/anna ${directory} /root/.docker\n`);
});
