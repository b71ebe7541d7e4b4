/**
 * The names of the plugin's own events. Users filter by them, so an event must be declared before it can be
 * reported. The command uses this module too.
 */

/** The actions of each type of event. */
export type EventNames = Readonly<Record<string, readonly string[]>>;

export const coreEvents = {
  volume: ['purge'],
  snapshot: ['rollback'],
  pool: ['create', 'resize', 'destroy'],
  operation: ['fail'],
  suspension: ['recreate', 'drop', 'fail'],
  journal: ['dropout', 'lost'],
} as const;

/** A service adds its own with `declare module`, in its event-names.ts. */
export interface EventGroups {
  readonly core: typeof coreEvents;
}

type PairsOf<Names> = Names extends EventNames
  ? { [Type in keyof Names]: { readonly type: Type; readonly action: Names[Type][number] } }[keyof Names]
  : never;

/** The type and the action of a declared event. */
export type EventName = PairsOf<EventGroups[keyof EventGroups]>;

export type ActionOf<Type extends EventName['type']> = Extract<EventName, { type: Type }>['action'];
