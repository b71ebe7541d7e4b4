/**
 * Checks that no name on which scripts rely goes away without an upgrade step. `npm run docs` adds new names
 * to reference/released-names.txt, and never removes one.
 */
import { globSync, readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { boolean, enumOf, list, number, object, type Shape } from '../../src/cli/json/shape.js';
import { placementOptions } from '../../src/lib/placement.js';
import { backupLabelsOf } from '../../src/services/backups/making/labels.js';
import { pathsOf } from '../reference/json.js';
import { INTERNAL_NAMES, LABELS } from '../reference/labels.js';
import { goneWithoutStep, presentNames } from '../reference/names.js';
import { eventActions } from '../reference/tables.js';
import { commands } from '../support/commands.js';

const RELEASED = 'test/reference/released-names.txt';
const released = readFileSync(RELEASED, 'utf8').trimEnd().split('\n');
const present = await presentNames();

function sourceOf(files: readonly string[]): string {
  return files.map((file) => readFileSync(file, 'utf8')).join('\n');
}

it('has an upgrade step in CHANGELOG.md for each name that is gone', () => {
  const advice =
    'keep these names, or add a step that names the command and strikes the name out: ~~`name`~~';
  expect(goneWithoutStep(released, present, readFileSync('CHANGELOG.md', 'utf8')), advice).toEqual([]);
});

it('lists each present name as released', async () => {
  const all = [...new Set([...released, ...present])].toSorted();
  await expect(`${all.join('\n')}\n`, 'run: npm run docs').toMatchFileSnapshot(`../../${RELEASED}`);
});

describe('an upgrade step', () => {
  const FLAG = 'flag volume rm: --now';
  const FIELD = 'json volume ls --deleted: status.fs:string';

  it.each([
    ['metric openebs_up', '- Rename ~~`openebs_up`~~.'],
    ['event project: move', '- The `project` event ~~`move`~~ is gone.'],
    [FLAG, '- `sudo docker openebs volume rm NAME` has\n  no ~~`--now`~~.'],
    [FLAG, '- ~~`volume rm`~~ is gone.'],
    [FIELD, '- `volume ls` has no ~~`fs`~~.'],
    [FIELD, '- `volume ls` has no ~~`status`~~.'],
  ])('for %s can be: %s', (name, step) => {
    expect(goneWithoutStep([name], [], step)).toEqual([]);
  });

  it.each([
    ['command volume ls', '- `volume ls` has no ~~`fs`~~.'],
    ['metric openebs_up', '- Use `openebs_up` instead of ~~`openebs_up_total`~~.'],
    [FLAG, '- `pool rm` has no ~~`--now`~~.'],
    [FLAG, '- `volume rm` asks.\n- `pool rm` has no ~~`--now`~~.'],
    [FIELD, '- `volume ls` has no ~~`size`~~: read `status.fs`.'],
  ])('for %s is not: %s', (name, step) => {
    expect(goneWithoutStep([name], [], step)).toEqual([name]);
  });

  it('is needed for a field with another type, and for a value that is gone', () => {
    const before = object({ hosts: number, state: enumOf('up', 'down') });
    const after = object({ hosts: list(number), state: enumOf('up'), isNew: boolean });
    expect(goneWithoutStep(pathsOf(before), pathsOf(after), '')).toEqual(['hosts:number', 'state=down']);
  });
});

describe('the reference', () => {
  it('lists exactly the labels openebs.* that the source has for users', () => {
    const quoted = sourceOf(globSync('src/**/*.ts')).match(/(?<=')openebs\.[a-z.-]+(?=')/g) ?? [];
    const inSource = new Set([...quoted, ...placementOptions.map((option) => `openebs.${option}`)]);
    const forUsers = [...inSource].filter((name) => !INTERNAL_NAMES.includes(name));
    expect(forUsers.toSorted()).toEqual(
      Object.keys(LABELS)
        .filter((name) => name.startsWith('openebs.'))
        .toSorted(),
    );
  });

  it.each(Object.keys(LABELS).filter((name) => !name.startsWith('openebs.')))(
    'lists the label %s, which changes a backup',
    (name) => {
      const effectOf = (Labels: object) => backupLabelsOf({ Config: { Labels } }, {});
      expect(effectOf({ [name]: 'true' })).not.toEqual(effectOf({}));
    },
  );

  // The compiler checks the other direction.
  it('lists only events whose action the source names', () => {
    const source = sourceOf(globSync('src/**/*.ts').filter((file) => !file.endsWith('event-names.ts')));
    const actions = [...eventActions().values()].flat();
    expect(actions.filter((action) => !source.includes(`'${action}'`))).toEqual([]);
  });

  it('chooses the JSON of a command only by options that the command has', () => {
    const optionsOf = (shape: Shape): string[] =>
      shape.type === 'choice' ? [shape.option, ...optionsOf(shape.given), ...optionsOf(shape.otherwise)] : [];
    const unknown = commands.flatMap(({ json, name, options = {} }) =>
      optionsOf(json).flatMap((option) => (option in options ? [] : `${name}: ${option}`)),
    );
    expect(unknown).toEqual([]);
  });
});
