export const eventNames = { volume: ['move'] } as const;

declare module '../../docker/event-names.js' {
  interface EventGroups {
    readonly moves: typeof eventNames;
  }
}
