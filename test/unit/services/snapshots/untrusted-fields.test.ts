import { cloneKind } from '../../../../src/services/snapshots/clone.js';
import { rollbackKind } from '../../../../src/services/snapshots/rollback.js';
import { snapshotKind } from '../../../../src/services/snapshots/snapshot-kind.js';
import { snapshotFields } from '../../../../src/services/snapshots/volume-fields.js';
import { stub } from '../../../support/stub.js';
import { testUntrustedFields } from '../../../support/untrusted-fields.js';

testUntrustedFields({
  sources: 'src/services/snapshots/**/*.ts',
  records: { volume: snapshotFields },
  kinds: {
    'src/services/snapshots/clone.ts': [cloneKind(stub({}), stub({}))],
    'src/services/snapshots/rollback.ts': [rollbackKind(stub({}))],
    'src/services/snapshots/snapshot-kind.ts': [snapshotKind(stub({}))],
  },
  harmless: {
    clone: 'name',
    rollback: 'project replaced exchanged',
    snapshot: 'project periods',
    volume: 'snapshotSchedule newest newestAt at reason',
  },
});
