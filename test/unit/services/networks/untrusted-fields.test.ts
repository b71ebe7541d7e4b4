import { networksRecord } from '../../../../src/services/networks/record.js';
import { testUntrustedFields } from '../../../support/untrusted-fields.js';

testUntrustedFields({
  sources: 'src/services/networks/**/*.ts',
  records: { networks: networksRecord },
  kinds: {},
  harmless: {},
});
