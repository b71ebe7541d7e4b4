/** How a command finds its project by the working directory. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { adminClientOf } from '../../../../../src/admin/client.js';
import type { CommandContext } from '../../../../../src/cli/command.js';
import { withCurrentProject } from '../../../../../src/services/projects/cli/current-project.js';
import { listDirectories } from '../../../../../src/services/projects/inspection.js';
import { ProjectHost } from '../../../../fakes/services/projects/project-host.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { stub } from '../../../../support/stub.js';

let host: ProjectHost;
/** The real path of `/srv/shop`. */
let directory: string;

/** Returns the names that a command gets in this directory. */
async function namesIn(cwd: string, names: string[] = [], nameCount = 1): Promise<string> {
  vi.spyOn(process, 'cwd').mockReturnValue(cwd);
  const admin = adminClientOf(async () => ({ projects: await listDirectories(ctx, host.service.deps) }));
  const run = withCurrentProject(
    (call) => Promise.resolve({ document: null, text: call.names.join(' ') }),
    nameCount,
  );
  return (await run({ names, options: {} }, stub<CommandContext>({ admin }))).text;
}

function startProject(name: string, workingDirectory: string): Promise<unknown> {
  const Labels = {
    'com.docker.compose.project': name,
    'com.docker.compose.service': 'app',
    'com.docker.compose.project.working_dir': workingDirectory,
  };
  return host.engine.create(ctx, 'containers', `${name}-app`, { Image: 'db:1', Labels });
}

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), 'current-'));
  host = new ProjectHost();
  host.disk.links.set('/srv/shop', directory);
  await host.start();
  host.pull('db:1', '');
  await host.up({ db: { image: 'db:1' } });
});

afterEach(async () => {
  vi.restoreAllMocks();
  await host.host.close();
  rmSync(directory, { recursive: true });
});

it('takes the nearest project, through links, and only if the name is missing', async () => {
  await startProject('inner', '/srv/shop/tools');
  expect(await namesIn(directory)).toBe('shop');
  expect(await namesIn(join(directory, 'config/sub'))).toBe('shop');
  expect(await namesIn(join(directory, 'tools/bin'))).toBe('inner');
  expect(await namesIn(directory, ['wiki'])).toBe('wiki');
  expect(await namesIn(directory, ['web2'], 2)).toBe('shop web2');
});

it('finds a project after "down" by its stored definition', async () => {
  await host.tracking.definitions.capture(ctx, 'shop');
  host.engine.containers.clear();
  expect(await namesIn(directory)).toBe('shop');
});

it('does not take the project of a parent for one that has never run', async () => {
  const other = join(directory, 'other');
  mkdirSync(other);
  writeFileSync(join(other, 'compose.yaml'), '');
  await expect(namesIn(other)).rejects.toThrow(
    new RegExp(`no Compose project in ${other}: .*\n- shop in ${directory}$`),
  );
});

it('lists the projects that share the directory', async () => {
  await startProject('staging', directory);
  await startProject('wiki', '/srv/wiki');
  await expect(namesIn(directory)).rejects.toThrow(/several projects .*\n- shop in .*\n- staging in .*$/);
});
