export const eventNames = {
  project: ['failover-ready', 'failover-unready', 'failover', 'failover-cleanup'],
} as const;

declare module '../../docker/event-names.js' {
  interface EventGroups {
    readonly failover: typeof eventNames;
  }
}
