/**
 * Carries over the fields that a later version of the plugin has added to a file. So they survive a
 * downgrade, although the code in between never sees them.
 */
import { isDeepStrictEqual } from 'node:util';
import { asList, asObject, isObject } from '../json.js';

/** Two views of one stored value. */
export interface StoredValue {
  readonly all: unknown;
  /** What its shape has made of it: without the unknown fields. */
  readonly known: unknown;
}

/** The first of these that an item of a list has identifies it. */
const IDENTIFYING_FIELDS = ['id', 'name', 'path'];

/** Returns the new value with the unknown fields of each stored object that it still has. */
export function withUnknownFields(value: unknown, { all, known }: StoredValue): unknown {
  // The usual case. It spares the search for each item of a long list.
  if (isDeepStrictEqual(all, known)) return value;
  if (Array.isArray(value)) {
    return value.map((item: unknown) => {
      const index = isObject(item) ? asList(known).findIndex((one) => isSameItem(one, item)) : -1;
      return withUnknownFields(item, { all: asList(all)[index], known: asList(known)[index] });
    });
  }
  if (!isObject(value) || !isObject(all) || !isObject(known)) return value;
  const unknown = Object.entries(all).filter(
    ([name]) => !Object.hasOwn(known, name) && !Object.hasOwn(value, name),
  );
  const own = Object.entries(value).map(([name, field]) => [
    name,
    withUnknownFields(field, { all: all[name], known: known[name] }),
  ]);
  return Object.fromEntries([...own, ...unknown]);
}

function isSameItem(one: unknown, other: unknown): boolean {
  const field = IDENTIFYING_FIELDS.find((name) => typeof asObject(other)[name] === 'string');
  return field === undefined
    ? isDeepStrictEqual(one, other)
    : asObject(one)[field] === asObject(other)[field];
}
