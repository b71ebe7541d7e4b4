import type { CodeList } from '../../lib/finding-codes.js';

declare module '../../lib/finding-codes.js' {
  interface CodeLists {
    readonly backups: typeof codes;
  }
}

export const codes = {
  'backup-no-repository': {
    means: 'a protected project has no repository',
    command: 'backup repo add NAME URL',
  },
  'backup-pending': { informs: 'a protected project waits for its first backup' },
  'backup-failed': { means: 'the last backup has failed', command: 'backup create VOLUME' },
  'backup-overdue': { means: 'a scheduled backup is late', command: 'backup create VOLUME' },
  'backup-lost': { means: 'the last backup is gone', command: 'backup create VOLUME' },
  'backup-kept': {
    means: 'files have shrunk, so a backup stays',
    command: 'backup release VOLUME',
    onlyIf: 'nothing is missing',
  },
  'backup-slow': {
    means: 'scheduled backups hold writers too long',
    command: 'volume move NAME --pool instant --restart',
  },
  'backup-schedule-missing': {
    means: 'a volume lacks its backup schedule',
    command: 'volume update NAME -o backup=SCHEDULE',
  },
  'verification-failed': { means: 'a verification or rehearsal has failed', command: 'backup verify VOLUME' },
  'verification-overdue': { means: 'a verification or rehearsal is late', command: 'backup verify VOLUME' },
  'repository-damaged': { means: 'a repository is damaged', command: 'backup repo repair NAME' },
  'retention-failed': {
    means: 'old backups cannot be removed',
    noCommand: "fix it on the repository's server",
  },
} as const satisfies CodeList;
