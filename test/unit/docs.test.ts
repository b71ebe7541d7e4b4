/**
 * Checks that the documentation matches the code: its tables, links, file names, commands and quoted
 * messages. After a change to a table in the code, `npm run docs` updates the pages.
 */
import { existsSync, globSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { format, resolveConfig } from 'prettier';
import { describe, expect, it } from 'vitest';
import { isReadOnlyCall } from '../../src/cli/command-line/declaration.js';
import { parseCommandLine } from '../../src/cli/command-line/parser.js';
import { createHostPaths } from '../../src/dataplane/host-paths.js';
import { commandTable } from '../support/commands.js';
import { loadPlugins } from '../../src/services/list.js';
import { rowsOf } from '../support/untrusted-fields.js';
import { code, tables } from '../reference/tables.js';

const plugins = await loadPlugins();

const pages = ['README.md', 'CHANGELOG.md', ...globSync('docs/*.md').toSorted()];
/** Pages for developers. */
const maps = [
  'CONTRIBUTING.md',
  ...globSync('src/**/*.md').toSorted(),
  ...globSync('plugin/**/README.md').toSorted(),
  'test/README.md',
  ...globSync('docs/decisions/*.md').toSorted(),
];
const textOf = (page: string) => readFileSync(page, 'utf8');

describe('the documentation', () => {
  it.each(pages)('%s has the same tables as the code', async (page) => {
    const known = await tables();
    const written = textOf(page).replace(
      /(<!-- table: (\S+) -->\n)[^]*?(<!-- \/table -->)/g,
      (_, begin: string, name: string, end: string) =>
        `${begin}\n${known[name] ?? `no table ${name}`}\n\n${end}`,
    );
    const formatted = await format(written, { ...(await resolveConfig(page)), parser: 'markdown' });
    await expect(formatted).toMatchFileSnapshot(join('../..', page));
  });

  it('lists every page in the index', () => {
    const index = textOf('docs/README.md');
    const missing = globSync('*.md', { cwd: 'docs' }).filter((page) => !index.includes(`](${page})`));
    expect(missing).toEqual(['README.md']);
  });

  it('has a manual of at most 35,000 words, as `wc -w docs/*.md` counts them', () => {
    const words = globSync('docs/*.md').flatMap((page) => textOf(page).match(/\S+/g) ?? []);
    expect(words.length).toBeLessThanOrEqual(35_000);
  });

  it('has at most 60 limits, in limits.md and in the sections of the other pages', () => {
    const sections = globSync('docs/*.md').flatMap((page) =>
      page === 'docs/limits.md' ? textOf(page) : (textOf(page).match(/^##+ Limits.*(?:\n(?!#).*)*/gm) ?? []),
    );
    expect(sections.length).toBeGreaterThan(1);
    expect(sections.join('\n').match(/^- /gm)?.length).toBeLessThanOrEqual(60);
  });

  it('has a README.md of at most 150 lines', () => {
    expect(textOf('README.md').split('\n').length).toBeLessThanOrEqual(150);
  });

  it('has the first command of README.md within 20 lines', () => {
    expect(textOf('README.md').split('\n').slice(0, 20).join('\n')).toContain('docker plugin install');
  });

  it('says in README.md how the product works, what it cannot do, and which network it needs', () => {
    const words = ['driver: openebs', 'VSM', 'iSCSI', 'etcd', 'registrator', 'CLUSTER=none', 'volume plugin'];
    for (const text of [...words, 'private network', 'session.svg'])
      expect(textOf('README.md')).toContain(text);
  });

  it.each(pages)('%s takes the name of the plugin from the shell', (page) => {
    const commands = textOf(page).match(/^(?:sudo )?docker plugin (?:install|upgrade) .*/gm) ?? [];
    expect(commands.filter((command) => !command.includes(' "$'))).toEqual([]);
  });

  it.each([...pages, ...maps])('%s has no broken link', (page) => {
    const dead = Array.from(textOf(page).matchAll(/\]\(([^)\s]+)\)/g), ([, link]) => link ?? '')
      .filter((link) => !/^https?:/.test(link))
      .filter((link) => {
        const [file = '', anchor] = link.split('#');
        const path = file === '' ? page : join(dirname(page), file);
        if (!existsSync(path)) return true;
        return anchor !== undefined && !anchorsOf(textOf(path)).includes(anchor);
      });
    expect(dead).toEqual([]);
  });

  it('links only to files that are in the release archive', () => {
    const toSource = pages.flatMap((page) => {
      const text = textOf(page).replace(/^## Develop$[^]*?^(?=License:)/m, '');
      return Array.from(text.matchAll(/\]\(([^)#\s]+)/g), ([, link]) => link ?? '')
        .filter((link) => !/^https?:/.test(link))
        .map((link) => join(dirname(page), link))
        .filter((file) => !/^(README|CHANGELOG|LICENSE|docs\/(?!decisions))/.test(file));
    });
    expect(toSource).toEqual([]);
  });

  it('lists each kind of key and each path of a host in src/STORED.md', () => {
    const sources = globSync('src/{cluster/state/keys.ts,services/**/*.ts}').map(textOf).join();
    const keys = sources.match(/(?<=\{root\}\/|\{keys\.(?:root|transient)\})[\w-]+/g) ?? [];
    const files = plugins.flatMap((one) => one.files ?? []);
    const paths =
      JSON.stringify(createHostPaths('/', '/', undefined, files)).match(
        /(?<=\/var\/lib\/openebs\/)[\w.-]+/g,
      ) ?? [];
    expect(Math.min(keys.length, paths.length)).toBeGreaterThan(20);
    const page = textOf('src/STORED.md');
    expect([...keys, ...paths].filter((name) => !page.includes(code(name)))).toEqual([]);
  });

  it('classifies each route of the link in src/GUARDS.md', () => {
    const pattern = /name: '([a-z-]+)',\s+action: |\broute\('([a-z-]+)'/g;
    const declared = globSync('src/**/*.ts').flatMap((file) =>
      Array.from(textOf(file).matchAll(pattern), ([, one, other]) => one ?? other),
    );
    expect(declared.toSorted()).toEqual(
      rowsOf('The link')
        .flatMap(([routes = []]) => routes)
        .toSorted(),
    );
  });

  it('names only files that exist', () => {
    const files = globSync('{src,test,plugin,docs}/**/*.{ts,pm,c,sh}').map((file) => `/${file}`);
    const comments = files
      .filter((file) => /^\/(src|test)\/.*\.ts$/.test(file))
      .map((file): [string, string] => [file, commentsOf(textOf(file.slice(1)))]);
    const named = [...maps.map((page): [string, string] => [page, textOf(page)]), ...comments].flatMap(
      ([page, text]) =>
        Array.from(
          text.matchAll(/(?<![\w./*-])[\w-]+(?:\/[\w-]+)*\.(?:ts|pm|c|sh)(?![\w/])/g),
          ([name]) => [page, name] as const,
        ),
    );
    expect(named.length).toBeGreaterThan(100);
    expect(named.filter(([, name]) => !files.some((file) => file.endsWith(`/${name}`)))).toEqual([]);
  });

  it('shows only commands and options of docker openebs that exist', () => {
    const shown = pages.flatMap((page) =>
      Array.from(
        textOf(page)
          .replaceAll(/<!-- table[^]*?\/table -->/g, '')
          .replaceAll('\\\n', '')
          .matchAll(/docker openebs ([^`#|)\n]*)/g),
        ([, words]) => words?.trim() ?? '',
      ),
    );
    expect(shown.length).toBeGreaterThan(30);
    expect([...new Set(shown)].filter(isRefused)).toEqual([]);
  });

  it('shows sudo before exactly the commands that need root', () => {
    // A command in double quotes is a part of quoted output, and one with its path is that of a service.
    // `doctor` works in both ways, and checks more as root.
    const command = /(sudo (?:-H )?)?(?<!["/])docker openebs (?!doctor)([a-z][^`#|)\n]*)/g;
    const shown = globSync('docs/*.md').flatMap((page) => [
      ...textOf(page)
        .replaceAll(/<!-- table[^]*?\/table -->/g, '')
        .matchAll(command),
    ]);
    expect(shown.length).toBeGreaterThan(100);
    const wrong = shown.filter(([, sudo, line = '']) => (sudo !== undefined) !== needsRoot(line));
    expect(wrong.map(([text]) => text)).toEqual([]);
  });

  it('has no sudo in README.md, whose reader is root on a host that may lack it', () => {
    expect(textOf('README.md')).not.toContain('sudo');
  });

  it('advises in messages only commands and options of docker openebs that exist', () => {
    const files = [...globSync('src/**/*.{ts,tsx}'), ...globSync('plugin/{release/*.sh,roles/*.pm}')];
    const sources = files.map(textOf).filter((source) => source.includes('docker openebs '));
    // A command ends at punctuation, or at a word of the sentence around it.
    const advised = sources.flatMap((source) =>
      Array.from(
        messagesOf(source).matchAll(
          /docker openebs(?! (?:and|can|failed) ) ([a-z](?:(?![.:,] )[^"'`();|\\\n])*)/g,
        ),
        ([, words = '']) =>
          words.replace(/ (first|there|on|for|in|is|shows|lists|and|or)\b.*|[.:]$/, '').trim(),
      ),
    );
    expect(advised.length).toBeGreaterThan(100);
    expect([...new Set(advised)].filter(isRefused)).toEqual([]);
  });

  it('quotes messages exactly as the code writes them', () => {
    const files = [...globSync('src/**/*.ts'), ...globSync('plugin/roles/{*.pm,*.c,openebs-role}')];
    const written = files.map((file) => messagesOf(textOf(file))).join('\n');
    const quoted = (textOf('docs/troubleshooting.md') + textOf('docs/recovery.md'))
      .split('\n')
      .filter((line) => line.startsWith('| `'))
      .flatMap((line) =>
        Array.from((line.split(' | ')[0] ?? '').matchAll(/`([^`]+)`/g), ([, text]) => text ?? ''),
      );
    expect(quoted.length).toBeGreaterThan(4);
    expect(quoted.filter((text) => !written.includes(text))).toEqual([]);
  });
});

function wordsOf(line: string): string[] {
  return Array.from(line.matchAll(/'([^']*)'|([^\s']+)/g), ([, quoted, plain]) => quoted ?? plain ?? '');
}

/** True if the declaration of the command says that it needs root with these arguments. */
function needsRoot(line: string): boolean {
  const words = wordsOf(line);
  // A text may name a command without the arguments that the parser demands.
  const named = [3, 2, 1].map((length) => commandTable.find(words.slice(0, length))).find(Boolean);
  if (typeof named?.isReadOnly !== 'function') return named !== undefined && !named.isReadOnly;
  const parsed = parseCommandLine(commandTable, words);
  return parsed.kind === 'call' && !isReadOnlyCall(parsed.command, parsed.call);
}

/** True if the parser rejects these arguments of `docker openebs`. */
function isRefused(line: string): boolean {
  try {
    parseCommandLine(commandTable, wordsOf(line));
    return false;
  } catch (reason) {
    // A command without its arguments is correct: the text only names it. So is one whose inserted value is
    // unknown here.
    return !/ needs |"…"/.test((reason as Error).message);
  }
}

/** Returns the anchors of a page's headings, as GitHub creates them. */
function anchorsOf(markdown: string): string[] {
  return Array.from(markdown.matchAll(/^#+ (.*)$/gm), ([, heading = '']) =>
    heading
      .toLowerCase()
      .replaceAll(/[^\p{L}\p{N} _-]/gu, '')
      .replaceAll(' ', '-'),
  );
}

function commentsOf(source: string): string {
  return Array.from(source.matchAll(/\/\*[^]*?\*\/|^\s*\/\/.*$/gm), ([text]) => text).join('\n');
}

/** Returns the source with concatenated strings joined, and with `…` in place of each inserted value. */
function messagesOf(source: string): string {
  let text = source.replaceAll(/['"`]\s*\+\s*['"`]/g, '');
  for (let before = ''; before !== text;) {
    before = text;
    text = text.replaceAll(/\$\{[^{}]*\}/g, '…');
  }
  return text.replaceAll(/\$\w+(->\{\w+\})*/g, '…');
}
