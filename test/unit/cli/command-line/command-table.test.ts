/** Where the commands of services are among those of the core. */
import { expect, it } from 'vitest';
import type { Command } from '../../../../src/cli/command-line/declaration.js';
import { commandTableOf } from '../../../../src/cli/commands/all.js';
import { commands, extensions } from '../../../support/commands.js';
import { stub } from '../../../support/stub.js';

const command = (name: string) => stub<Command>({ name });

it('puts commands into their sections, and a new section after the volumes', () => {
  const table = commandTableOf([
    { commands: [{ section: 'Copies', commands: [command('copy ls')] }] },
    {
      commands: [
        { section: 'Copies', before: 'copy ls', commands: [command('copy create')] },
        { section: 'Hosts', before: 'node label', commands: [command('node wake')] },
      ],
    },
  ]);
  expect(table.sections.map(({ title }) => title).slice(0, 3)).toEqual(['Volumes', 'Copies', 'Health']);
  expect(table.wordsAfter(['copy'])).toEqual(['create', 'ls']);
  expect(table.wordsAfter(['node'])).toEqual(['ls', 'inspect', 'wake', 'label', 'drain']);
});

it('puts a replacement in the place of the command with its name', () => {
  const replacement = command('node inspect');
  const table = commandTableOf([{ replacements: [replacement] }]);
  expect(table.find(['node', 'inspect'])).toBe(replacement);
  expect(table.wordsAfter(['node'])).toEqual(commandTableOf([]).wordsAfter(['node']));
});

it('has each name once, and each command that a service refers to', () => {
  const names = commands.map(({ name }) => name);
  expect(names).toEqual([...new Set(names)]);
  const referred = extensions.flatMap(({ commands: groups = [], replacements = [] }) => [
    ...groups.flatMap(({ before }) => before ?? []),
    ...replacements.map(({ name }) => name),
  ]);
  expect(referred.filter((name) => !names.includes(name))).toEqual([]);
});
