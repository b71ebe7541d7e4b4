import { crashLoopsRecord } from '../../../../src/services/projects/health/crash-loops.js';
import { projectListRecord } from '../../../../src/services/projects/hosts/records.js';
import { testUntrustedFields } from '../../../support/untrusted-fields.js';

testUntrustedFields({
  sources: 'src/services/projects/**/*.ts',
  records: { projectList: projectListRecord, crashLoops: crashLoopsRecord },
  kinds: {},
  harmless: {
    crashLoops: 'node name containers',
    projectList:
      'node id lineage since at reason service target key volume database composeKey kept excluded converted unconverted directory path agreed now update from to ' +
      'restoredAloneAt successor noticedAt acceptedLosses services',
  },
});
