/** Builds the site of the documentation with the version of mdBook that the workflow installs. */
import { existsSync, globSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, test } from 'vitest';
import { condaProgram, whyNoConda } from '../../support/conda.js';
import { execOk } from '../../support/exec.js';

const SITE = 'build/site';

test('the site has each page, a search, and no broken link', async ({ skip }) => {
  skip(whyNoConda !== null, whyNoConda ?? '');
  const [, version = ''] =
    /mdbook --version (\S+)/.exec(readFileSync('.github/workflows/site.yml', 'utf8')) ?? [];
  await execOk('env', [`MDBOOK=${await condaProgram('mdbook', version)}`, 'make', 'site']);
  const pages = globSync('docs/*.md').map((page) =>
    join(SITE, page.replace('README', 'index').replace(/md$/, 'html')),
  );
  expect(pages.filter((page) => !existsSync(page))).toEqual([]);
  const [index = ''] = globSync(`${SITE}/searchindex*.js`);
  expect(readFileSync(index, 'utf8')).toContain('docs/monitoring.html#notifications');
  const broken = [join(SITE, 'index.html'), ...pages].flatMap((page) => {
    const [content = ''] = /<main>[^]*<\/main>/.exec(readFileSync(page, 'utf8')) ?? [];
    return Array.from(content.matchAll(/ (?:href|src)="(?!https?:)([^"]+)"/g), ([, link = '']) => link)
      .filter((link) => {
        const [file = '', anchor] = link.split('#');
        const path = file === '' ? page : join(dirname(page), file);
        return (
          !existsSync(path) ||
          (anchor !== undefined && !readFileSync(path, 'utf8').includes(`id="${anchor}"`))
        );
      })
      .map((link) => `${page}: ${link}`);
  });
  expect(broken).toEqual([]);
});
