import type { CodeList } from '../../lib/finding-codes.js';

declare module '../../lib/finding-codes.js' {
  interface CodeLists {
    readonly failover: typeof codes;
  }
}

export const codes = {
  'failover-unready': {
    means: 'a project could not fail over',
    command: 'project protect PROJECT -o failover=false',
    onlyIf: 'you cannot remove the cause',
  },
  'failover-not-automatic': {
    means: 'a project does not fail over by itself',
    command: 'project failover PROJECT',
    onlyIf: 'it must run now',
  },
  'failover-at-risk': {
    means: 'a standby has other files or networks',
    noCommand: 'make both hosts equal',
  },
  'failover-running': { means: 'a project is failing over', noCommand: 'wait: the plugin retries' },
  'failover-failed': {
    means: 'a project does not start after a failover',
    noCommand: 'fix the cause that it names',
  },
  'standby-preparing': { informs: 'a standby is being prepared' },
} as const satisfies CodeList;
