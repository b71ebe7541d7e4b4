import type { CodeList } from '../../lib/finding-codes.js';

declare module '../../lib/finding-codes.js' {
  interface CodeLists {
    readonly snapshots: typeof codes;
  }
}

export const codes = {
  'snapshot-skipped': {
    means: 'a scheduled snapshot was skipped',
    command: 'volume update NAME -o snapshots=none',
    onlyIf: 'you cannot remove the cause',
  },
  'snapshot-slow': {
    means: 'scheduled snapshots hold writers too long',
    command: 'volume move NAME --pool instant --restart',
  },
  'snapshot-kept': {
    means: 'files have shrunk, so a snapshot stays',
    command: 'snapshot rm VOLUME@NAME',
    onlyIf: 'nothing is missing',
  },
} as const satisfies CodeList;
