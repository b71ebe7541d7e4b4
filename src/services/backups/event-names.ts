export const eventNames = {
  backup: ['create', 'fail', 'keep', 'restore', 'verify', 'verify-fail'],
  project: ['verify', 'verify-fail'],
  repository: ['create', 'update', 'destroy', 'damage'],
} as const;

declare module '../../docker/event-names.js' {
  interface EventGroups {
    readonly backups: typeof eventNames;
  }
}
