/**
 * The restic of the image passes the suite of the fake. It needs no engine, but each command derives a key
 * for half a second.
 */
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, relative } from 'node:path';
import { beforeAll, onTestFinished } from 'vitest';
import { buildRestic, type ResticDeps } from '../../../src/services/backups/restic/build.js';
import { describeRestic, type ResticUnderTest } from '../../contract/services/backups/restic-contract.js';
import { fakeRepository } from '../../fakes/services/backups/restic.js';
import { ctx } from '../../fakes/volume-host.js';
import { BUILD_MS, buildImage, createImageJobs } from '../../support/image-jobs.js';
import { stub } from '../../support/stub.js';

async function startRestic(): Promise<ResticUnderTest> {
  const folder = fs.mkdtempSync(join(tmpdir(), 'restic-'));
  onTestFinished(() => {
    fs.rmSync(folder, { recursive: true });
  });
  const { restic, setup } = buildRestic(ctx, {
    jobs: createImageJobs(folder),
    directories: { rejectUnlessAllowed: () => Promise.resolve() },
    paths: { cache: join(folder, 'cache'), view: (path) => path },
    link: stub<ResticDeps['link']>({ serveRequest: () => undefined }),
    hostName: () => 'one',
    cluster: 'test',
    node: 'one',
  });
  const access = fakeRepository('main', { url: join(folder, 'repository') });
  fs.mkdirSync(access.url);
  await setup.create(ctx, access, false);
  const dataDirectory = join(folder, 'data');
  const listPacks = () => fs.globSync(join(access.url, 'data/*/*'));
  let earlierPacks: string[] = [];
  return {
    restic,
    repository: { ...access, id: await setup.identify(ctx, access) },
    dataDirectory,
    damageLastBackup() {
      for (const pack of listPacks()) if (!earlierPacks.includes(pack)) fs.rmSync(pack);
    },
    write(files) {
      earlierPacks = listPacks();
      fs.rmSync(dataDirectory, { recursive: true, force: true });
      fs.mkdirSync(dataDirectory);
      for (const [path, content] of Object.entries(files)) {
        const file = join(dataDirectory, path);
        fs.mkdirSync(dirname(file), { recursive: true });
        fs.writeFileSync(file, content);
        fs.utimesSync(file, 1, 1);
      }
    },
    read() {
      const entries = fs.readdirSync(dataDirectory, { recursive: true, withFileTypes: true });
      const files = entries
        .filter((entry) => entry.isFile())
        .map(({ parentPath, name }) => join(parentPath, name));
      return Object.fromEntries(
        files.map((file) => [`/${relative(dataDirectory, file)}`, fs.readFileSync(file, 'utf8')]),
      );
    },
  };
}

beforeAll(buildImage, BUILD_MS);
describeRestic('in jobs', ctx, startRestic);
