import type { CodeList } from '../../lib/finding-codes.js';

declare module '../../lib/finding-codes.js' {
  interface CodeLists {
    readonly replication: typeof codes;
  }
}

export const codes = {
  'replicated-down': {
    means: 'the replicated pool is down',
    command: 'pool repair NAME',
    onlyIf: 'you have removed its lost hosts',
  },
  'replicated-degraded': { means: 'that pool has fewer than three copies', command: 'pool add NAME HOST' },
  'replicated-needs-repair': {
    means: 'that pool is unfinished, or has damaged blocks',
    command: 'pool repair NAME',
  },
  'replicated-full': { means: 'that pool is full, or nearly', command: 'pool resize NAME SIZE' },
  'replicated-old-version': { means: 'that pool runs an older Ceph', command: 'pool upgrade NAME' },
  'replicated-old-copy': { means: 'this host has an unused copy', command: 'pool rm --old-copy NAME' },
  'replicated-host-fault': {
    means: 'a disk, clock or network of its hosts fails',
    noCommand: 'repair that host',
  },
} as const satisfies CodeList;
