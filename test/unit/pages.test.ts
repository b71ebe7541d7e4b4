/** Each command on a page runs in a test. This finds the calls of `blockOf` in the source of the tests. */
import { existsSync, globSync, readFileSync } from 'node:fs';
import { basename } from 'node:path';
import { expect, it } from 'vitest';
import { parts } from '../campaign/parts.js';
import { blockOf, blocksOf } from '../support/pages.js';

/** The blocks that no test can run: the page, a text of the block, and the reason. */
const EXCEPTIONS = [
  ['../README', 'make up', 'is what starts the tests'],
  ['install', 'gh attestation', 'needs a release that GitHub has signed'],
] as const;

/** The functions that take a page and a text, as `blockOf` does. */
const WITH_PAGE = ['blockOf', 'blockInLab', 'blockWith'];

/** The beginnings of the calls that name only the text, each with its pages. */
const WITHOUT_PAGE = {
  'commandsWith(': ['ceph#the-replicated-pool'],
  'dnsBlock(': ['proxies#services-in-dns'],
  'typed(': ['volumes#bring-your-data'],
  'withPublishedPorts(': ['proxies#one-traefik-for-all-hosts'],
};

const LITERAL = String.raw`\s*'((?:[^'\\]|\\n)*)'`;

function callsIn(file: string): { file: string; page: string; text: string }[] {
  const source = readFileSync(file, 'utf8');
  const find = (pattern: string) => [...source.matchAll(new RegExp(String.raw`\b${pattern}`, 'g'))];
  const call = (page = '', text = '') => ({ file, page, text: text.replaceAll(String.raw`\n`, '\n') });
  return [
    ...find(`(?:${WITH_PAGE.join('|')})\\(${LITERAL},${LITERAL}`).map(([, page, text]) => call(page, text)),
    ...Object.entries(WITHOUT_PAGE).flatMap(([beginning, pages]) =>
      find(beginning.replace('(', '\\(') + LITERAL).flatMap(([, text]) =>
        pages.map((page) => call(page, text)),
      ),
    ),
  ];
}

const calls = globSync('test/{campaign,quick,support}/**/*.ts').flatMap(callsIn);
const matching = ({ page, text }: { page: string; text: string }) =>
  blocksOf(page).filter(({ code }) => code.includes(text));

/** A service is deleted with its tests, but its pages stay. */
const lacksService = parts.some(
  ({ service }) => service !== undefined && !existsSync(`src/services/${service}`),
);

it('each call of blockOf finds exactly one block', () => {
  expect(calls.filter((call) => matching(call).length !== 1)).toEqual([]);
});

it.skipIf(lacksService)('a test runs each block of commands, apart from the exceptions', () => {
  const run = calls.map((call) => ({ page: call.page.split('#')[0], code: matching(call)[0]?.code }));
  const notRun = ['../README', ...globSync('docs/*.md').map((file) => basename(file, '.md'))]
    .toSorted()
    .flatMap((page) =>
      blocksOf(page)
        .filter(({ language }) => language === 'sh')
        .filter(({ code }) => !run.some((one) => one.page === page && one.code === code))
        .map(({ code }) => ({ page, code })),
    );
  expect(notRun, 'blocks to add to test/campaign/pages/').toEqual(
    EXCEPTIONS.map(([page, text]) => ({ page, code: blockOf(page, text) })),
  );
});
