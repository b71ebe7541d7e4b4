/** Which restore on host two ends the backups of host one. */
import { expect, it } from 'vitest';
import type { ProjectDeps } from '../../../../src/services/projects/deps.js';
import type { ProjectRecord, ProjectRecords } from '../../../../src/services/projects/hosts/records.js';
import { withRestoreTime } from '../../../../src/services/projects/hosts/restores.js';
import type { ProjectState, Protection } from '../../../../src/services/projects/model/state.js';
import { ProjectReports } from '../../../../src/services/projects/reports.js';
import { stub } from '../../../support/stub.js';

const HOUR_MS = 3_600_000;

function recordOn(node: string, more: Partial<ProjectRecord> = {}): ProjectRecord {
  const protection = stub<Protection>({ since: node === 'two' ? '2026-12-24' : '2026-12-01' });
  return {
    node,
    name: 'shop',
    id: node,
    lineage: 'one',
    hasContainers: true,
    places: [],
    protection,
    ...more,
  };
}

function isRestoredAlone(known: ProjectRecord[], absenceOfOneMs = 0): boolean {
  const reports = new ProjectReports(stub({}), stub<ProjectRecords>({ known: () => known }));
  const liveness = stub<ProjectDeps['liveness']>({
    unavailableMs: (node) => (node === 'one' ? absenceOfOneMs : 0),
  });
  const [before, after] = [{ lineage: 'two' }, { lineage: 'one' }] as [ProjectState, ProjectState];
  return withRestoreTime({ liveness, node: 'two', reports }, before, after).restoredAloneAt !== undefined;
}

it('not a repeated test while the original is down', () => {
  expect(isRestoredAlone([recordOn('one', { hasContainers: false }), recordOn('two')])).toBe(false);
});

it('not one during a reboot', () => {
  expect(isRestoredAlone([recordOn('one')], 90_000)).toBe(false);
});

it('one after a long absence, or at once after "host rm"', () => {
  expect([isRestoredAlone([recordOn('one')], HOUR_MS), isRestoredAlone([], 1)]).toEqual([true, true]);
});

it('also if a third host has what a move has left', () => {
  const left = recordOn('three', { id: 'one', hasContainers: false });
  expect(isRestoredAlone([recordOn('one', { generation: 1 }), left], HOUR_MS)).toBe(true);
});
