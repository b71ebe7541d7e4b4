import { projectListRecord } from '../../../../src/services/projects/hosts/records.js';
import { testUntrustedFields } from '../../../support/untrusted-fields.js';

testUntrustedFields({
  sources: 'src/services/projects/**/*.ts',
  records: { projectList: projectListRecord },
  kinds: {},
  harmless: {
    projectList:
      'node id lineage since at reason service target key volume database composeKey kept excluded converted directory path agreed now update from to',
  },
});
