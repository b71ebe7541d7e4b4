export const eventNames = {
  pool: ['create', 'resize', 'destroy', 'add-host', 'remove-host', 'repair', 'upgrade'],
} as const;

declare module '../../docker/event-names.js' {
  interface EventGroups {
    readonly replication: typeof eventNames;
  }
}
