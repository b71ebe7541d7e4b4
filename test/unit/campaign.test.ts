import { describe, expect, it } from 'vitest';
import { filesMatching, partsFor, startsWithAny, testFiles, testFilesOf } from '../campaign/changes.js';
import { coveredByAll, coveredByNone, parts } from '../campaign/parts.js';

/** A service can be deleted with its tests, and without a change of the parts. */
const isDeleted = (service: string | undefined) =>
  service !== undefined && filesMatching(`src/services/${service}/*`).length === 0;

const selections = parts
  .filter(({ service }) => !isDeleted(service))
  .flatMap(({ name, steps }) =>
    steps.flatMap(({ projects, files = [''] }) =>
      files.map((word) => ({ what: `${name}: ${projects.join(', ')} ${word}`, projects, files: [word] })),
    ),
  );

it.each(selections)('the campaign finds test files for $what', (selection) => {
  expect(testFilesOf(selection)).not.toEqual([]);
});

it('the campaign runs every test file in its folder, and every bench', () => {
  const found = new Set(parts.flatMap(({ steps }) => steps.flatMap(testFilesOf)));
  expect(testFiles.filter((file) => /^test\/(campaign|bench)\//.test(file) && !found.has(file))).toEqual([]);
});

describe('what the parts cover', () => {
  it('is every file of the product, unless coveredByNone has it', () => {
    const product = filesMatching('{src,plugin}/**');
    const covered = new Set(partsFor(product).flatMap(({ files }) => files));
    const forgotten = product.filter((file) => !covered.has(file) && !startsWithAny(file, coveredByNone));
    expect(forgotten, 'files that test/campaign/parts.ts lacks').toEqual([]);
  });

  it('exists', () => {
    const all = filesMatching('{*,{src,plugin,test,docs,.github}/**}');
    const stale = [...parts.flatMap(({ covers }) => covers), ...coveredByAll, ...coveredByNone]
      .filter((beginning) => !isDeleted(/^src\/services\/([^/]+)\//.exec(beginning)?.[1]))
      .filter((beginning) => !all.some((file) => file.startsWith(beginning)));
    expect(stale, 'paths in test/campaign/parts.ts that no file has').toEqual([]);
  });
});

describe('a change calls for', () => {
  const namesFor = (file: string) => partsFor([file]).map(({ part }) => part.name);

  it('the parts that cover its files, also deleted ones, and says which files those are', () => {
    const found = partsFor(['src/volumes/waiting/deleted.ts', 'LICENSE']);
    expect(found.find(({ part }) => part.name === 'waiting')?.files).toEqual([
      'src/volumes/waiting/deleted.ts',
    ]);
    expect(found.map(({ part }) => part.name)).not.toContain('registrator');
  });

  it('the part of a test file', () => {
    expect(namesFor('test/campaign/sleep/idle.test.ts')).toEqual(['sleep']);
  });

  it('the parts whose tests import a helper, also through other helpers', () => {
    expect(namesFor('test/support/qemu-machine.ts')).toEqual(['arm64', 'systemd']);
    expect(namesFor('test/support/lab-disk.ts')).toContain('sleep');
  });

  it('the parts whose tests start a program', () => {
    expect(namesFor('test/support/state-writer.ts')).toEqual(['exhaustive', 'chance']);
  });

  it('the parts that cover a user of a library', () => {
    expect(namesFor('src/lib/retry.ts')).toContain('registrator');
    expect(namesFor('src/lib/retry.ts')).not.toContain('release');
  });

  it('all parts if a package changes, and none for a unit test', () => {
    expect(namesFor('package-lock.json')).toHaveLength(parts.length);
    expect(namesFor('test/unit/campaign.test.ts')).toEqual([]);
  });
});
