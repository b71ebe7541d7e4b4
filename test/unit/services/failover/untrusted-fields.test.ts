import { failoverRecord, projectEviction } from '../../../../src/services/failover/failover-record.js';
import { testUntrustedFields } from '../../../support/untrusted-fields.js';

testUntrustedFields({
  sources: 'src/services/failover/**/*.ts',
  records: { failover: failoverRecord, projectEviction },
  kinds: {},
  harmless: {
    failover:
      'node standby problems volumes nameConflicts strays differentFiles separations from problem stopped sentAt',
    projectEviction: 'to volumes',
  },
});
