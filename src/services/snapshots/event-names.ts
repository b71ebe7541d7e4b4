export const eventNames = { snapshot: ['create', 'destroy', 'clone', 'skip', 'fail'] } as const;

declare module '../../docker/event-names.js' {
  interface EventGroups {
    readonly snapshots: typeof eventNames;
  }
}
