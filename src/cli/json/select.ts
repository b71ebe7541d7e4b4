/** Applies the shape of a command's JSON to its options, its result and a template. */
import { asList, asObject } from '../../lib/json.js';
import type { Shape } from './shape.js';

/** Returns the shape that applies to this call of a command. */
export function shapeFor(
  shape: Shape,
  call: { readonly names: readonly string[]; readonly options: object },
): Shape {
  if (shape.type !== 'choice') return shape;
  const value = asObject(call.options)[shape.option];
  const isGiven = value !== undefined && value !== false;
  const isImplied = shape.isImpliedWithoutNames && call.names.length === 0;
  return shapeFor(isGiven || isImplied ? shape.given : shape.otherwise, call);
}

/** Returns a copy of a value that has only the declared fields, in their order. */
export function select(shape: Shape, value: unknown): unknown {
  if (value === null || value === undefined) return value;
  if (shape.type === 'list' || shape.type === 'lines')
    return asList(value).map((item) => select(shape.item, item));
  const source = asObject(value);
  if (shape.type === 'map')
    return Object.fromEntries(Object.entries(source).map(([key, item]) => [key, select(shape.item, item)]));
  if (shape.type !== 'object') return value;
  const present = Object.entries(shape.fields).filter(([name]) => source[name] !== undefined);
  return Object.fromEntries(present.map(([name, field]) => [name, select(field, source[name])]));
}

/** Returns the shape of the objects to which a template applies. */
export function rowShapeOf(shape: Shape): Shape {
  const rows = shape.type === 'object' && shape.rows !== undefined ? shape.fields[shape.rows] : shape;
  return rows?.type === 'list' || rows?.type === 'lines' ? rows.item : shape;
}

/** Returns the objects to which a template applies, with only their declared fields. */
export function rowsOf(shape: Shape, value: unknown): readonly unknown[] {
  const selected = select(shape, value);
  if (shape.type === 'object' && shape.rows !== undefined) return asList(asObject(selected)[shape.rows]);
  return shape.type === 'list' || shape.type === 'lines' ? asList(selected) : [selected];
}
