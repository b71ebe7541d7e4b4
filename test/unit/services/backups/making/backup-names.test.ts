import { expect, it } from 'vitest';
import { backupNameOf } from '../../../../../src/services/backups/making/projects.js';
import type { Place } from '../../../../../src/services/projects/model/place.js';
import { stub } from '../../../../support/stub.js';

const volume = (source: string, key = source) => stub<Place>({ kind: 'local volume', key, source });
const namesOf = (all: Place[]) => all.map((one) => backupNameOf('shop', one, all));

it('a replica that is added after a restore does not get the name of the restored volume', () => {
  const replicas = ['a', 'b'].map((digit) => volume(digit.repeat(64), 'app:/data'));
  const name = backupNameOf('shop', replicas[0]!, []);
  expect(namesOf(replicas)).toEqual([name, `${name}-2`]);
  expect(namesOf([volume(name), ...replicas])).toEqual([name, `${name}-2`, `${name}-3`]);
  expect(namesOf([volume(`${name}-2`), ...replicas])).toEqual([`${name}-2`, name, `${name}-3`]);
});
