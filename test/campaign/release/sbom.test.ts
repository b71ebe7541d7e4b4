/**
 * The lists of the packages in a release, as real scanners read them. The advisories are invented, so the
 * results never change.
 */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { condaProgram, whyNoConda } from '../../support/conda.js';
import { exec, execOk } from '../../support/exec.js';

interface Component {
  readonly name: string;
  readonly version: string;
  readonly purl: string;
  readonly evidence: { readonly occurrences: readonly { readonly location: string }[] };
}

/** `in` is a suite of Debian, npm, or a product of the Node project. Without `fixed`, no fix exists yet. */
interface Advisory {
  readonly in: 'trixie' | 'sid' | 'npm' | 'nodejs';
  readonly name: string;
  readonly fixed?: string;
}

const PARTS = ['plugin', 'registrator', 'ceph'];
const folder = mkdtempSync(join(tmpdir(), 'sbom-'));
const sbomOf = (part: string) => join(folder, `${part}.cdx.json`);

function componentsIn(part: string, place: string): Component[] {
  const { components } = JSON.parse(readFileSync(sbomOf(part), 'utf8')) as { components: Component[] };
  return components.filter(({ evidence }) => evidence.occurrences.some(({ location }) => location === place));
}

function inImage(name: RegExp): Component {
  return componentsIn('plugin', 'data-plane image').find((one) => name.test(one.name))!;
}

beforeAll(async () => {
  for (const part of PARTS)
    writeFileSync(sbomOf(part), await execOk(process.execPath, ['plugin/release/sbom.ts', part, 'build']));
});

afterAll(() => {
  rmSync(folder, { recursive: true });
});

test.each([
  ['etcd-server', ['etcd', '--version']],
  ['restic', ['restic', 'version']],
])('the image has the %s of Debian forky, in the listed version', async (name, command) => {
  const { purl, version } = inImage(new RegExp(`^${name}$`));
  expect(purl, "the build has fallen back to trixie's: see plugin/build/base/image.sh").toContain('forky');
  expect(await execOk('chroot', ['build/image', ...command])).toContain(` ${version.replace(/-.*/, '')}`);
});

test('a package of which only the licence remains is not listed', () => {
  expect(readFileSync('build/image/usr/share/doc/libpam0g/copyright', 'utf8')).not.toBe('');
  expect(inImage(/^libpam0g$/)).toBeUndefined();
});

test('the command lists Node and the packages that are bundled into it', () => {
  const names = componentsIn('plugin', 'command').map(({ name }) => name);
  expect(names).toEqual(expect.arrayContaining(['node', 'commander', 'preact', 'uplot']));
  expect(names).not.toContain('express');
});

if (whyNoConda !== null) console.log(`skipped: ${whyNoConda}`);

test.skipIf(whyNoConda !== null).each([
  ['plugin', 'plugin', 'plugin/rootfs'],
  ['plugin', 'data-plane image', 'image'],
  ['registrator', 'registrator', 'registrator'],
  ['ceph', 'Ceph client', 'ceph-tree'],
])('the list of %s has what syft finds in the %s', async (part, place, tree) => {
  const catalogers = 'dpkg-db-cataloger,javascript-package-cataloger,go-module-binary-cataloger';
  const text = await execOk(
    await condaProgram('syft', '1.44.0'),
    [`dir:build/${tree}`, '--output=purls', `--override-default-catalogers=${catalogers}`],
    { env: { SYFT_CHECK_FOR_APP_UPDATE: 'false' }, timeoutMs: 600_000 },
  );
  const plain = (purls: readonly string[]) => new Set(purls.map((purl) => purl.replace(/\?.*/, '')));
  // syft also names the plugin itself, Go's library, and etcd and restic without versions. It cannot see
  // their modules.
  const found = text
    .split('\n')
    .filter((purl) => /^pkg:(?!npm\/openebs|golang\/stdlib|golang[^@]*$)/.test(purl));
  const listed = componentsIn(part, place).filter(({ purl }) => !/arch=source|pkg:generic/.test(purl));
  expect(found.length).toBeGreaterThan(10);
  expect(plain(listed.map(({ purl }) => purl))).toEqual(plain(found));
});

/** Adds an advisory with the name CVE-2000-ID, in the form of version 6 of grype's database. */
function insertAdvisory(database: DatabaseSync, id: number, { in: source, name, fixed }: Advisory): void {
  const insert = (table: string, row: Record<string, string | number | null>) => {
    const [columns, values] = [Object.keys(row), Object.values(row)];
    const sql = `INSERT INTO ${table} (${columns.join()}) VALUES (${columns.map(() => '?').join()})`;
    return Number(database.prepare(sql).run(...values).lastInsertRowid);
  };
  const blob = (value: object) => insert('blobs', { value: JSON.stringify(value) });
  const cve = `CVE-2000-${String(id)}`;
  const type = { trixie: 'deb', sid: 'deb', npm: 'npm', nodejs: 'semver' }[source];
  const range =
    fixed === undefined
      ? { fix: { state: 'not-fixed' } }
      : { version: { type, constraint: `< ${fixed}` }, fix: { state: 'fixed', version: fixed } };
  const provider = { trixie: 'debian', sid: 'debian', npm: 'github', nodejs: 'nvd' }[source];
  const vulnerability = { name: cve, status: 'active', provider_id: provider, blob_id: blob({ id: cve }) };
  const affected = {
    vulnerability_id: insert('vulnerability_handles', vulnerability),
    blob_id: blob({ ranges: [range] }),
  };
  if (source === 'nodejs') {
    const cpe = insert('cpes', { part: 'a', vendor: source, product: name });
    insert('affected_cpe_handles', { ...affected, cpe_id: cpe });
    return;
  }
  insert('affected_package_handles', {
    ...affected,
    package_id: insert('packages', { ecosystem: type, name }),
    operating_system_id: { trixie: 1, sid: 2, npm: null }[source],
  });
}

/** Runs the weekly check with a database that has only these advisories. */
async function checkFixes(advisories: readonly Advisory[], files = PARTS.map(sbomOf)) {
  const grype = await condaProgram('grype', '0.110.0');
  const home = mkdtempSync(join(folder, 'grype-'));
  const env = {
    PATH: `${dirname(grype)}:${process.env['PATH']!}`,
    GRYPE_CHECK_FOR_APP_UPDATE: 'false',
    GRYPE_DB_AUTO_UPDATE: 'false',
    GRYPE_DB_CACHE_DIR: home,
    GRYPE_DB_VALIDATE_BY_HASH_ON_START: 'false',
  };
  const empty = new DatabaseSync(join(home, 'empty.db'));
  empty.exec(`
    CREATE TABLE db_metadata (build_timestamp datetime NOT NULL, model integer NOT NULL, revision integer NOT NULL, addition integer NOT NULL);
    INSERT INTO db_metadata VALUES (datetime(), 6, 1, 4)`);
  empty.close();
  // The import creates the other tables.
  await execOk(grype, ['db', 'import', join(home, 'empty.db')], { env });
  const database = new DatabaseSync(join(home, '6/vulnerability.db'));
  database.exec(`
    -- The real database has this rule too.
    INSERT INTO operating_system_specifier_overrides (alias, codename, rolling, replacement_label_version)
    VALUES ('debian', 'forky', 1, 'unstable');
    INSERT INTO providers (id) VALUES ('debian'), ('github'), ('nvd');
    INSERT INTO operating_systems (id, name, release_id, major_version, minor_version, label_version, codename, channel)
    VALUES (1, 'debian', 'debian', '13', '', '', 'trixie', ''), (2, 'debian', 'debian', '', '', 'unstable', 'sid', '')`);
  for (const [index, advisory] of advisories.entries()) insertAdvisory(database, index + 1, advisory);
  database.close();
  return exec('plugin/release/fixes.sh', files, { env, timeoutMs: 600_000 });
}

describe.skipIf(whyNoConda !== null)('the weekly check', () => {
  test('reports each kind of package that has a fix', async () => {
    const go = inImage(/^golang-1\.\d+$/).name;
    const { code, stdout, stderr } = await checkFixes([
      { in: 'trixie', name: 'glibc', fixed: '99' },
      { in: 'sid', name: 'etcd', fixed: '99' },
      { in: 'sid', name: go, fixed: '99' },
      { in: 'sid', name: 'golang-google-grpc', fixed: '99' },
      { in: 'sid', name: 'ceph', fixed: '99' },
      { in: 'npm', name: '@grpc/grpc-js', fixed: '99.0.0' },
      { in: 'npm', name: 'preact', fixed: '99.0.0' },
      { in: 'nodejs', name: 'node.js', fixed: '99.0.0' },
    ]);
    expect(code, stderr).toBe(2);
    const names = [
      'libc6',
      'etcd-server',
      go,
      'golang-google-grpc',
      'librbd1',
      '@grpc/grpc-js',
      'preact',
      'node',
    ];
    for (const [index, name] of names.entries())
      expect(stdout).toMatch(new RegExp(`^${name} \\S+: CVE-2000-${String(index + 1)} .* fixed in 99`, 'm'));
  });

  test('passes if there is no fix, if the release has it, or if it is for another suite', async () => {
    const result = await checkFixes([
      { in: 'trixie', name: 'glibc' },
      { in: 'sid', name: 'etcd', fixed: inImage(/^etcd-server$/).version.replace(/\+b\d+$/, '') },
      { in: 'trixie', name: 'restic', fixed: '99' },
    ]);
    expect(result).toMatchObject({
      code: 0,
      stdout: expect.stringContaining('no bundled package') as string,
    });
  });

  test('fails for a list that it cannot read', async () => {
    writeFileSync(sbomOf('cut'), readFileSync(sbomOf('plugin')).subarray(0, 2000));
    const { code, stderr } = await checkFixes([], [sbomOf('cut')]);
    expect(code).toBe(1);
    expect(stderr).toEqual(expect.stringContaining('grype cannot scan'));
  });
});
