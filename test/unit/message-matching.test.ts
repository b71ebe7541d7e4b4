/** No code decides by the text of a message: the lint rule for TypeScript, and the same check for Perl. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it } from 'vitest';

describe('the lint rule', () => {
  const forbidden = [
    "error.message.includes('is missing')",
    "(copy.daemons.mon?.problem ?? '').endsWith('is missing')",
    "copy.problem?.message.startsWith('its')",
    "operation.remark.split('; ')",
    "operation.remarks[0].split('; ')",
    "reason.message.replace(/use --force$/, '')",
    "status.error.indexOf('gone') >= 0",
    'status.cause.match(/gone/)',
    "messageOf(thrown).toLowerCase().includes('gone')",
    "String(error).includes('gone')",
    "`${reason}`.includes('gone')",
    "body['message'].includes('gone')",
    '/gone/.test(failure.message)',
    'GONE.exec(result.stderr)',
    "error.message === 'gone'",
    "'it is gone' !== lastProblem",
    'error.message === `volume ${name} is gone`',
    "error.message.slice(0, 4) === 'gone'",
    'error.message === IMPORTED',
    "const GONE_MESSAGE = 'gone'; error.message === GONE_MESSAGE",
    "switch (error.message) { case 'gone': }",
    "['it is gone', 'it is full'].includes(problem)",
    "const known = new Set(['gone']); known.has(error.message)",
    "remarks.includes('it is gone')",
    "remarks.some((one) => one.includes('gone'))",
    "for (const one of remarks) one.includes('gone')",
    "const text = error.message.trim(); text.includes('gone')",
    "let text = ''; text = isBad ? error.message : ''; text.includes('gone')",
    "const { message: text } = error; text.includes('gone')",
    "const isGone = (text) => text.includes('gone'); isGone(error.message)",
    "function isGone(text) { return text.includes('gone'); } isGone(error.message)",
  ];
  const allowed = [
    "error.code === 'not_found'",
    "dropout.reason === 'renewed'",
    "switch (failure) { case 'mount': }",
    "error.message === ''",
    'error.message !== lastMessage',
    'problems.includes(problem)',
    "volume.name.startsWith('openebs-')",
    'error.message.slice(0, 200)',
  ];

  it('reports each form of matching a message, and nothing else', () => {
    const lines = [...forbidden, ...allowed];
    const directory = mkdtempSync(path.join(tmpdir(), 'lint-'));
    const config = {
      jsPlugins: [path.resolve('plugin/dev/lint-rules.js')],
      categories: { correctness: 'off' },
      rules: { 'openebs/no-message-matching': 'error' },
    };
    writeFileSync(path.join(directory, '.oxlintrc.json'), JSON.stringify(config));
    const blocks = lines.map((line) => `{ ${line} }\n`).join('');
    writeFileSync(path.join(directory, 'cases.ts'), `${blocks}import { IMPORTED } from './other.js';\n`);
    const oxlint = path.resolve('node_modules/oxlint/bin/oxlint');
    const { stdout } = spawnSync(process.execPath, [oxlint, '--format', 'unix', 'cases.ts'], {
      cwd: directory,
      encoding: 'utf8',
    });
    rmSync(directory, { recursive: true });
    const reported = Array.from(stdout.matchAll(/^cases\.ts:(\d+):/gm), ([, number]) => Number(number));
    expect(lines.filter((_, index) => reported.includes(index + 1))).toEqual(forbidden);
  });
});

describe('the roles', () => {
  const NAMES = '(?:\\w+_)?(?:error|message|problem|reason|why|last_words|exit_text)';
  const MESSAGE = `\\$@|\\$!|\\$${NAMES}\\b|\\{${NAMES}\\}`;

  /** Returns the lines of a function that match or compare a message, or a variable with its text. */
  function findMatching(code: string): string[] {
    const copies = code.matchAll(new RegExp(`\\$(\\w+)\\)? (?://|\\.)?= [^;]*(?:${MESSAGE})`, 'g'));
    const message = `(?:${[MESSAGE, ...Array.from(copies, ([, name = '']) => `\\$${name}\\b`)].join('|')})`;
    const wording = `(?:'[^']|"[^"]|\\$[A-Z])`;
    const forms = [
      `${message}(?: // '')?[")]* *[=!]~`,
      `${message}(?: // '')?[")]* (?:eq|ne) ${wording}`,
      `(?:[^']'|[^"]"|\\$[A-Z_]+) (?:eq|ne) \\S*${message}`,
      `\\br?index\\b[ (]*(?:lc[ (])?\\S*${message}`,
      `\\bsplit\\b[^;]*, *\\S*${message}`,
      `\\$[A-Z_]+\\{ *\\S*${message}`,
    ];
    return code.split('\n').filter((line) => forms.some((form) => new RegExp(form).test(line)));
  }

  it.each([
    'return if $@ =~ /is missing/;',
    'return if "$!" !~ /busy/;',
    "return if ($self->{error} // '') =~ /gone/;",
    "return if $self->{exit_text} eq 'exit 1';",
    'return if $GONE eq $why;',
    "return if index($reason, 'gone') >= 0;",
    'my @parts = split /: /, $self->{last_words};',
    'my $code = $CODES{ $self->{exit_text} };',
    'my $said = lc $@;\nreturn if $said =~ /gone/;',
  ])('may not contain %s', (code) => {
    expect(findMatching(code)).toHaveLength(1);
  });

  it('match a message only where another program gives no code', () => {
    const files = readdirSync('plugin/roles').filter((file) => /\.pm$|^openebs-role$/.test(file));
    const matching = files.flatMap((file) =>
      readFileSync(`plugin/roles/${file}`, 'utf8')
        .split(/^sub /m)
        .filter((code) => findMatching(code).length > 0)
        .map((code) => `${file}: ${/^\w*/.exec(code)?.[0] ?? ''}`),
    );
    expect(matching).toEqual([
      // QEMU exits with 1 for every error.
      'RbdInitiator.pm: is_timeout',
    ]);
  });
});
