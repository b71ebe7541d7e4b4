import { describe, expect, it } from 'vitest';
import { flag, globalOptions } from '../../../../src/cli/command-line/declaration.js';
import { helpOf, termOfOption, usageOf } from '../../../../src/cli/command-line/help.js';
import { parseCommandLine, toCommanderOption } from '../../../../src/cli/command-line/parser.js';
import { Failure } from '../../../../src/cli/command.js';
import { commands, commandTable } from '../../../support/commands.js';

function failureOf(...args: string[]): Failure {
  try {
    parseCommandLine(commandTable, args);
  } catch (reason) {
    expect(reason).toBeInstanceOf(Failure);
    return reason as Failure;
  }
  throw new Error(`accepted ${args.join(' ')}`);
}

function callOf(...args: string[]) {
  const parsed = parseCommandLine(commandTable, args);
  if (parsed.kind !== 'call') throw new Error('the arguments ask for help');
  return { words: parsed.command.name, ...parsed.call };
}

describe('parseCommandLine', () => {
  it('accepts options in any order', () => {
    const call = callOf('events', '--type', 'container', '--since=10m', '--type', 'volume', '-n', '5');
    expect(call.words).toBe('events');
    expect(call.options).toEqual({ type: ['container', 'volume'], action: [], since: '10m', limit: '5' });
  });

  it('converts values to their declared types, and fills in defaults', () => {
    expect(
      callOf('cluster', 'init', '--advertise', '10.0.0.1', '--voters', '5', '--hosts=2').options,
    ).toEqual({
      advertise: '10.0.0.1',
      voters: 5,
      hosts: 2,
      trustedNetwork: false,
      clusterApi: false,
      timeout: 120_000,
    });
    expect(callOf('cluster', 'leave', '--timeout', '90s').options).toEqual({
      force: false,
      keepVolumes: false,
      dryRun: false,
      yes: false,
      timeout: 90_000,
    });
    expect(callOf('logs', '-ftn0').options).toMatchObject({ follow: true, timestamps: true, tail: 0 });
  });

  it('writes an option of several words with dashes, and reads it into the declared field', () => {
    const option = toCommanderOption('dryRun', flag('Change nothing'));
    expect(option.long).toBe('--dry-run');
    expect(option.attributeName()).toBe('dryRun');
  });

  it('treats everything after -- as names', () => {
    expect(callOf('volume', 'inspect', 'db', '--format', 'json', '--', '-odd').names).toEqual(['db', '-odd']);
  });

  it('accepts common options before the command', () => {
    const call = callOf('--format', 'json', '--socket=/x', 'volume', 'ls', '-q');
    expect(call).toMatchObject({
      words: 'volume ls',
      options: { format: 'json', socket: '/x', quiet: true },
    });
  });

  it.each([
    [[], []],
    [['--help'], []],
    [['-h'], []],
    [['help'], []],
    [['volume'], ['volume']],
    [['volume', '--help'], ['volume']],
    [
      ['volume', 'ls', '-h'],
      ['volume', 'ls'],
    ],
    [
      ['help', 'volume', 'ls'],
      ['volume', 'ls'],
    ],
    [
      ['volume', 'inspect', '--help'],
      ['volume', 'inspect'],
    ],
  ])('returns help for %j', (args, words) => {
    expect(parseCommandLine(commandTable, args)).toEqual({ kind: 'help', text: helpOf(commandTable, words) });
  });

  it('distinguishes a command from a longer one that starts with the same words', () => {
    expect(callOf('cluster', 'state-backup').words).toBe('cluster state-backup');
    expect(callOf('cluster', 'state-backup', 'ls', '-q').words).toBe('cluster state-backup ls');
  });

  it('accepts - as a name', () => {
    expect(callOf('cluster', 'join', '-', '--timeout', '1m').names).toEqual(['-']);
    expect(callOf('node', 'label', 'a', 'b=c', 'd-').names).toEqual(['a', 'b=c', 'd-']);
  });

  it.each([
    ['cluster status', 'status'],
    ['node rm', 'host rm'],
    ['cluster token revoke', 'cluster token rm'],
  ])('treats %s as an alias of %s', (alias, words) => {
    expect(helpOf(commandTable, alias.split(' '))).toBe(helpOf(commandTable, words.split(' ')));
    expect(callOf(...alias.split(' '), ...(words === 'status' ? [] : ['x'])).words).toBe(words);
  });

  it('treats --version as the command version', () => {
    expect(callOf('--version').words).toBe('version');
  });

  it.each([
    [['volum', 'ls'], 'unknown command "volum"; did you mean volume? (see docker openebs --help)'],
    [['volume', 'lss'], 'unknown command "lss"; did you mean ls? (see docker openebs volume --help)'],
    [
      ['protect', 'shop'],
      'unknown command "protect"; did you mean project protect? (see docker openebs --help)',
    ],
    [['help', 'volume', 'x'], 'unknown command "x" (see docker openebs volume --help)'],
    [['--frobnicate'], 'unknown option "--frobnicate" (see docker openebs --help)'],
    [
      ['events', '--sinse', '1m'],
      'unknown option "--sinse"; did you mean --since? (see docker openebs events --help)',
    ],
    [['events', '--__proto__', 'x'], 'unknown option "--__proto__" (see docker openebs events --help)'],
    [['events', '-x'], 'unknown option "-x" (see docker openebs events --help)'],
    [['events', '--since'], '--since needs a value: TIME (see docker openebs events --help)'],
    [['events', '--since='], '--since needs a value: TIME (see docker openebs events --help)'],
    [
      ['events', '--since', '1m', '--since', '2m'],
      '--since is given more than once (see docker openebs events --help)',
    ],
    [['events', 'web'], 'unexpected argument "web" (see docker openebs events --help)'],
    [['volume', 'ls', '--quiet=yes'], '--quiet takes no value (see docker openebs volume ls --help)'],
    [['volume', 'inspect'], 'volume inspect needs NAME (see docker openebs volume inspect --help)'],
    [
      ['cluster', 'token', 'create', '--hosts', '0'],
      'invalid --hosts "0": use a whole number of 1 or more (see docker openebs cluster token create --help)',
    ],
    [
      ['volume', 'prune', '-f'],
      "use Docker's own command instead: docker volume prune (see docker openebs volume --help)",
    ],
    [['volume', 'lss', '-q'], 'unknown command "lss"; did you mean ls? (see docker openebs volume --help)'],
    [
      ['completion', 'fish'],
      'invalid argument "fish": use bash or zsh (see docker openebs completion --help)',
    ],
    [
      ['cluster', 'init', '--voters', '3'],
      'cluster init needs --advertise ADDR (see docker openebs cluster init --help)',
    ],
    [
      ['cluster', 'voters', '2'],
      'invalid argument "2": use 1 or 3 or 5 (see docker openebs cluster voters --help)',
    ],
    [['cluster', 'join'], 'cluster join needs TOKEN (see docker openebs cluster join --help)'],
    [
      ['cluster', 'state-backup', 'sl'],
      'unexpected argument "sl" (see docker openebs cluster state-backup --help)',
    ],
    [['node', 'label', 'a'], 'host label needs HOST KEY=VALUE (see docker openebs host label --help)'],
    [['completion'], 'completion needs bash|zsh (see docker openebs completion --help)'],
  ])('rejects %j with a message that says what is allowed', (args, message) => {
    const failure = failureOf(...args);
    expect(failure.message).toBe(message);
    expect(failure.exitCode).toBe(2);
  });
});

describe('the help', () => {
  it('lists the commands of a group', () => {
    expect(helpOf(commandTable, ['volume'])).toContain('volume inspect');
    expect(helpOf(commandTable, ['volume'])).not.toContain('host ls');
  });

  it('lists all options of a command', () => {
    for (const command of commands) {
      const text = helpOf(commandTable, command.name.split(' '));
      expect(text).toContain(`Usage:  docker openebs ${usageOf(command)}\n`);
      expect(text).toContain(command.summary);
      for (const [field, option] of Object.entries({ ...command.options, ...globalOptions }))
        expect(text.replaceAll(/ +/g, ' ')).toContain(
          ` ${termOfOption(field, option)} ${option.description}\n`,
        );
    }
  });

  it('shows required options and the kinds of arguments in the usage', () => {
    expect(commands.map(usageOf)).toEqual(
      expect.arrayContaining([
        'cluster init --advertise ADDR [OPTIONS]',
        'host label HOST KEY=VALUE...',
        'logs [OPTIONS] [NAME...]',
        'cluster voters 1|3|5',
      ]),
    );
  });

  it('fits into a terminal of 130 columns', () => {
    const texts = [
      helpOf(commandTable, []),
      ...commands.map((command) => helpOf(commandTable, command.name.split(' '))),
    ];
    for (const line of texts.join('\n').split('\n')) expect(line.length).toBeLessThanOrEqual(130);
  });
});
