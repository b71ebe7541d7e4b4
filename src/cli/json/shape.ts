/**
 * Declares the JSON of a command. A shape selects the fields that are printed, and the reference is generated
 * from it. The compiler checks the values. Printing rejects none, because the command has done its work by
 * then.
 */

/** Describes how a `Value` is printed. */
export type Shape<Value = never> = Layout & {
  /** The value can be null or missing. */
  readonly isOptional?: boolean;
  /** Never set. It lets the compiler refuse a value that lacks a declared field. */
  readonly accepts?: (value: Value) => void;
};

type Layout = Scalar | Collection | ObjectLayout | Choice;

interface Scalar {
  readonly type: 'string' | 'message' | 'number' | 'boolean' | 'any' | 'none';
  /** All values that a string can have. */
  readonly values?: readonly string[];
}

interface Collection {
  readonly type: 'list' | 'lines' | 'map';
  readonly item: Shape;
}

interface ObjectLayout {
  readonly type: 'object';
  readonly fields: Readonly<Record<string, Shape>>;
  /** The reference describes an object with a name only once. */
  readonly name?: string;
  /** The object whose fields it has, besides its own. */
  readonly base?: ObjectShape;
  /** It can lack any of its fields. */
  readonly isPartial?: boolean;
  /** The field with the list to whose items a template applies. */
  readonly rows?: string;
}

interface Choice {
  readonly type: 'choice';
  /** A field of `Call.options`. */
  readonly option: string;
  readonly isImpliedWithoutNames: boolean;
  readonly given: Shape;
  readonly otherwise: Shape;
}

export type ObjectShape<Value = never> = Shape<Value> & ObjectLayout;

/** The printed fields of a `Source`. If the source loses one of them, its shape no longer compiles. */
export type Fields<Source> = { readonly [Name in keyof Source]?: Shape<Source[Name]> };

/** The values that a shape can print. */
export type JsonOf<Declared> = Declared extends { readonly accepts?: (value: infer Value) => void }
  ? Value
  : never;

export const string: Shape<string> = { type: 'string' };
/** A text for people, such as an error or a rounded size. Its wording can change in any version. */
export const message: Shape<string> = { type: 'message' };
export const number: Shape<number> = { type: 'number' };
export const boolean: Shape<boolean> = { type: 'boolean' };
/** The output of another program. */
export const foreign: Shape<unknown> = { type: 'any' };
/** For a command that prints no JSON, and therefore refuses `--format`. */
export const none: Shape<null> = { type: 'none' };

export const strings = list(string);
export const messages = list(message);

export function enumOf<const Value extends string>(...values: readonly Value[]): Shape<Value> {
  return { type: 'string', values };
}

export function maybe<Value>(shape: Shape<Value>): Shape<Value | null | undefined> {
  const layout: Layout = shape;
  return { ...layout, isOptional: true };
}

export function list<Item>(item: Shape<Item>): Shape<readonly Item[]> {
  return { type: 'list', item };
}

/** A list that is printed as one line of JSON for each item. */
export function lines<Item>(item: Shape<Item>): Shape<readonly Item[]> {
  return { type: 'lines', item };
}

/** An object whose keys are data, such as labels. */
export function map<Item>(item: Shape<Item>): Shape<Readonly<Record<string, Item>>> {
  return { type: 'map', item };
}

/** Give `Source` if it has optional fields. Otherwise the compiler can infer it from the fields. */
export function object<Source>(fields: Fields<Source>): ObjectShape<Source> {
  // The cast: no field is undefined, and only the compiler reads their types.
  return { type: 'object', fields: fields as ObjectLayout['fields'] };
}

/** An object that several commands print. */
export function named<Source>(name: string, fields: Fields<Source>): ObjectShape<Source> {
  return { ...object(fields), name };
}

/** An object with the fields of `base`, and more. */
export function extended<Base, More>(base: ObjectShape<Base>, more: Fields<More>): ObjectShape<Base & More> {
  return { type: 'object', fields: { ...base.fields, ...object(more).fields }, base };
}

/** An object that can lack any of its fields. */
export function partial<Source>(shape: ObjectShape<Source>): ObjectShape<Partial<Source>> {
  const layout: ObjectLayout = shape;
  return { ...layout, isPartial: true };
}

/** Lets a template apply to each item of one field, instead of to the whole object. */
export function withRows<Source>(shape: ObjectShape<Source>, rows: keyof Source & string): Shape<Source> {
  return { ...shape, rows };
}

/**
 * For a command whose JSON depends on whether the user gives an option, such as `dryRun`.
 * @param isImpliedWithoutNames the command finds the value of the option by itself if the user names nothing
 */
export function byOption<Given, Otherwise>(
  option: string,
  given: Shape<Given>,
  otherwise: Shape<Otherwise>,
  { isImpliedWithoutNames = false } = {},
): Shape<Given | Otherwise> {
  return { type: 'choice', option, isImpliedWithoutNames, given, otherwise };
}
