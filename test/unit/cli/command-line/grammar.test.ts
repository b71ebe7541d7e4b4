/** Holds all commands to the rules of docs/decisions/commands.md. */
import { describe, expect, it } from 'vitest';
import { longFormOf } from '../../../../src/cli/command-line/declaration.js';
import { helpOf } from '../../../../src/cli/command-line/help.js';
import { parseCommandLine } from '../../../../src/cli/command-line/parser.js';
import { commands, commandTable, extensions } from '../../../support/commands.js';

const DOCKER_VERBS = [
  'ls',
  'inspect',
  'create',
  'rm',
  'prune',
  'update',
  'init',
  'join',
  'leave',
  'import',
  'upgrade',
];
/** Think twice before you add one. */
const OWN_VERBS =
  `accept add adopt browse ca cancel clone default down drain explain failover find forget label move protect recover release repair
  resize restore rollback state-backup test unprotect verify voters`.split(/\s+/);

const withVerb = (verb: string) => commands.filter(({ name }) => name.endsWith(` ${verb}`));

function callOf(line: string) {
  const parsed = parseCommandLine(commandTable, line.replace(/ +#.*/, '').split(' '));
  if (parsed.kind !== 'call') throw new Error(`"${line}" asks for help`);
  return { name: parsed.command.name, ...parsed.call };
}

describe('the names of commands', () => {
  it('are unique, and each replacement has a command', () => {
    const names = commands.map(({ name }) => name);
    expect(names).toEqual([...new Set(names)]);
    const replacements = extensions.flatMap(({ replacements: all = [] }) => all.map(({ name }) => name));
    expect(replacements.filter((name) => !names.includes(name))).toEqual([]);
  });

  it('are a noun and a known verb', () => {
    const verbs = commands.flatMap(({ name }) => name.split(' ').slice(1).slice(-1));
    expect(verbs.filter((verb) => ![...DOCKER_VERBS, ...OWN_VERBS].includes(verb))).toEqual([]);
  });

  it.each([
    ['ls', 'list'],
    ['rm', 'remove'],
  ])('accept %s and %s', (verb, synonym) => {
    for (const command of withVerb(verb))
      expect(commandTable.find(command.name.replace(/\w+$/, synonym).split(' '))).toBe(command);
  });

  it('accept the words of Swarm for a host', () => {
    expect(callOf('node remove -f web2')).toMatchObject({ name: 'host rm', options: { force: true } });
    expect(callOf('events --node=web2').options).toMatchObject({ host: 'web2' });
    expect(callOf('pool create safe --nodes a,b,c').options).toMatchObject({ host: ['a,b,c'] });
    expect(callOf('ceph osd --node').names).toEqual(['osd', '--node']);
  });

  it('keep a command whose name is the synonym of another', () => {
    expect(callOf('pool create safe').name).toBe('pool create');
  });

  it('take the project from the first argument of an alias', () => {
    expect(callOf('project rollback --yes shop good')).toMatchObject({
      name: 'snapshot rollback',
      names: ['good'],
      options: { project: 'shop', yes: true },
    });
    expect(callOf('project snapshot').options).toMatchObject({ project: undefined });
  });
});

describe('the options', () => {
  it.each(withVerb('ls'))('of $name filter and shorten the list', ({ name }) => {
    expect(callOf(`${name} -q -f a=b --format json`).options).toMatchObject({ quiet: true, filter: ['a=b'] });
  });

  it.each(withVerb('rm'))('of $name include -f', ({ options }) => {
    expect(options?.['force']?.short).toBe('f');
  });

  it.each(
    [...withVerb('rollback'), ...withVerb('restore')].filter(({ name }) => !name.startsWith('cluster')),
  )('of $name name a point in time with --at', ({ options }) => {
    expect(options?.['at']?.type?.placeholder).toBe('POINT');
  });

  it.each([
    ['yes', 'y'],
    ['force', 'f'],
    ['quiet', 'q'],
  ])('have one short form for --%s', (field, short) => {
    const forms = commands.flatMap(({ options }) => (options?.[field] ? [options[field].short] : []));
    expect(new Set(forms)).toEqual(new Set([short]));
  });

  it('name the project of each snapshot and backup in the same way', () => {
    const names = ['snapshot create', 'snapshot ls', 'snapshot rollback', 'snapshot rm'];
    for (const name of [...names, 'backup create', 'backup ls', 'backup restore', 'backup verify'])
      expect(commandTable.find(name.split(' '))?.options?.['project']?.short, name).toBe('p');
  });
});

describe('the help', () => {
  it('fits one screen, with twelve common commands', () => {
    const lines = helpOf(commandTable, []).split('\n');
    expect(lines.length).toBeLessThanOrEqual(36);
    expect(Math.max(...lines.map(({ length }) => length))).toBeLessThanOrEqual(100);
    expect(commands.filter(({ commonRank }) => commonRank !== undefined)).toHaveLength(12);
  });

  it.each(commands)('leads to $name, and has examples that call it', ({ examples, name }) => {
    const [first = ''] = name.split(' ');
    const pages =
      helpOf(commandTable, []) +
      (Object.hasOwn(commandTable.groups, first) ? helpOf(commandTable, [first]) : '');
    expect(pages).toContain(` ${name}`);
    for (const example of examples) expect(callOf(example).name).toBe(name);
  });

  it('calls a machine a host', () => {
    const texts = commands.flatMap(({ name, options = {} }) => [
      helpOf(commandTable, name.split(' ')),
      ...Object.keys(options).map(longFormOf),
    ]);
    expect(texts.join('\n').match(/.*\bnodes?\b.*/gi) ?? []).toEqual([]);
  });
});
