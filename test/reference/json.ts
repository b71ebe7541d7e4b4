/** Describes the declared JSON of the commands: as text for docs/command.md, and as a list of names. */
import { type Command, longFormOf } from '../../src/cli/command-line/declaration.js';
import type { ObjectShape, Shape } from '../../src/cli/json/shape.js';

/** What a command prints with some options. */
export interface Form {
  /** Such as `snapshot rollback --project --dry-run`. */
  readonly words: string;
  readonly shape: Shape;
}

export function formsOf({ json, name }: Pick<Command, 'json' | 'name'>): Form[] {
  if (json.type === 'none') return [];
  if (json.type !== 'choice') return [{ words: name, shape: json }];
  return [
    ...formsOf({ name, json: json.otherwise }),
    ...formsOf({ name: `${name} ${longFormOf(json.option)}`, json: json.given }),
  ];
}

/** Returns the path of each field with its type, such as `hosts.done:boolean`, and each declared value. */
export function pathsOf(shape: Shape, path = ''): string[] {
  const own = path === '' ? [] : [`${path}:${kindOf(shape)}`];
  let inner = shape;
  while ('item' in inner) inner = inner.item;
  if (inner.type === 'string') return [...own, ...(inner.values ?? []).map((value) => `${path}=${value}`)];
  if (inner.type !== 'object') return own;
  const prefix = path === '' ? '' : `${path}.`;
  return [...own, ...Object.entries(inner.fields).flatMap(([name, field]) => pathsOf(field, prefix + name))];
}

/** Such as `number` or `list of object`. */
export function kindOf(shape: Shape): string {
  return 'item' in shape ? `${shape.type} of ${kindOf(shape.item)}` : shape.type;
}

/** Returns a list of the commands, and one of the objects that they share, in the notation of TypeScript. */
export function describeJson(commands: readonly Command[]): { commands: string; objects: string } {
  const objects = new Map<string, string>();
  const forms = commands.flatMap(formsOf);
  const groups = Map.groupBy(forms, ({ shape }) => describeOutput(shape, objects));
  const lineOf = ([text, same]: [string, Form[]]) =>
    `- ${same.map(({ words }) => `**${words}**`).join(', ')}: ${text}`;
  return {
    commands: Array.from(groups, lineOf).join('\n'),
    objects: Array.from(objects, ([name, text]) => `- **${name}**: \`${text}\``)
      .toSorted()
      .join('\n'),
  };
}

function describeOutput(shape: Shape, objects: Map<string, string>): string {
  if (shape.type === 'any') return 'what that program prints';
  if (shape.type === 'lines') return `lines of \`${describe(shape.item, objects)}\``;
  const rows = shape.type === 'object' && shape.rows ? `; a template gets each of \`${shape.rows}\`` : '';
  return `\`${describe(shape, objects)}\`${rows}`;
}

/** @param objects collects the descriptions of the objects that have a name */
function describe(shape: Shape, objects: Map<string, string>): string {
  if (shape.type === 'map') return `Map<${describe(shape.item, objects)}>`;
  if ('item' in shape) {
    const item = describe(shape.item, objects);
    return /^\w+ & /.test(item) ? `(${item})[]` : `${item}[]`;
  }
  if (shape.type === 'object') {
    const text = describeObject(shape, objects);
    return shape.isPartial ? `Partial<${text}>` : text;
  }
  return 'values' in shape ? shape.values.map((value) => `'${value}'`).join('|') : shape.type;
}

/** The type of a field for which the page gives none. */
function impliedType(field: string): string {
  if (/^(is|has)[A-Z]/.test(field)) return 'boolean';
  return /(^b|B)ytes$|Seconds$/.test(field) ? 'number' : 'string';
}

function describeObject({ base, fields, name }: ObjectShape, objects: Map<string, string>): string {
  const inherited = base?.name === undefined ? null : base;
  const texts = Object.entries(fields)
    .filter(([field, shape]) => inherited?.fields[field] !== shape)
    .map(([field, shape]) => {
      const type = describe(shape, objects);
      return `${field}${shape.isOptional ? '?' : ''}${type === impliedType(field) ? '' : `: ${type}`}`;
    });
  const text = `${inherited ? `${describe(inherited, objects)} & ` : ''}{${texts.join(', ')}}`;
  if (name === undefined) return text;
  const typeName = name.replaceAll(/(?:^| )(.)/g, (_, letter: string) => letter.toUpperCase());
  if ((objects.get(typeName) ?? text) !== text) throw new Error(`two objects have the name ${name}`);
  objects.set(typeName, text);
  return typeName;
}
