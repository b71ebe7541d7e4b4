export const eventNames = { project: ['snapshot', 'rollback', 'destroy', 'move'] } as const;

declare module '../../docker/event-names.js' {
  interface EventGroups {
    readonly projects: typeof eventNames;
  }
}
