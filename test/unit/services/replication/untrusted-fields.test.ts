import { poolRecord } from '../../../../src/services/replication/record.js';
import { testUntrustedFields } from '../../../support/untrusted-fields.js';

testUntrustedFields({
  sources: 'src/services/replication/**/*.ts',
  records: { replicatedPool: poolRecord },
  kinds: {},
  harmless: {},
});
