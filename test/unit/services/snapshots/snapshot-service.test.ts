/** Which snapshots a user may delete without `--force`. */
import { expect, it } from 'vitest';
import type { Snapshot } from '../../../../src/dataplane/pools/snapshots.js';
import { rejectPartOfProject } from '../../../../src/services/snapshots/snapshot-service.js';
import { stub } from '../../../support/stub.js';

it('refuses a part of a project snapshot, and no other snapshot of its volume', () => {
  const all = [
    stub<Snapshot>({ name: 'good', project: 'shop' }),
    stub<Snapshot>({ name: 'own', project: undefined }),
  ];
  const check = (name: string) => () => {
    rejectPartOfProject(all, { volume: 'db', name });
  };
  expect(check('good')).toThrow('docker openebs snapshot rm -p shop good');
  expect(check('own')).not.toThrow();
});
