import { createDrains } from '../../../../src/services/moves/drain.js';
import { moveKind } from '../../../../src/services/moves/move.js';
import { stub } from '../../../support/stub.js';
import { testUntrustedFields } from '../../../support/untrusted-fields.js';

testUntrustedFields({
  sources: 'src/services/moves/**/*.ts',
  records: {},
  kinds: {
    'src/services/moves/drain.ts': [createDrains(stub({}), stub({})).kind],
    'src/services/moves/move.ts': [moveKind(stub({}), stub({}))],
  },
  harmless: {},
});
