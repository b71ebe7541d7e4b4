export const eventNames = { network: ['share'] } as const;

declare module '../../docker/event-names.js' {
  interface EventGroups {
    readonly networks: typeof eventNames;
  }
}
