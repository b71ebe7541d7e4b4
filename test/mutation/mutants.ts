/**
 * Finds the mutants of a source file, and compiles all of them into it, so that a running test process can
 * switch between them.
 */
import { createHash } from 'node:crypto';
import { parseAst } from 'vitest/node';

/** One small defect in a source file. */
export interface Mutant {
  /** Stays the same when other lines of the file change. */
  readonly id: string;
  readonly file: string;
  readonly line: number;
  /** For example "always false". */
  readonly kind: string;
  /** For example "always false: volume === null". */
  readonly change: string;
}

/** What the compiled code calls, as `globalThis.mutation`. */
export interface Probes {
  /** Returns `forced` while the mutant is active, and `actual` otherwise. */
  force(id: string, forced: boolean, actual: unknown): unknown;
  /** Compares two values. While the mutant is active, equal values give the opposite result. */
  compare(id: string, left: number, operator: string, right: number): boolean;
  /** True while the mutant is active. */
  skips(id: string): boolean;
}

/** A node of the syntax tree (ESTree), with the members that matter here. */
interface Node {
  readonly type: string;
  readonly start: number;
  readonly end: number;
  readonly operator?: string;
  readonly test?: Node;
  readonly left?: Node;
  readonly right?: Node;
  readonly expression?: Node | boolean;
  readonly consequent?: Node;
  readonly alternate?: Node | null;
  readonly body?: Node | readonly Node[];
  readonly callee?: Node;
  readonly property?: Node;
  readonly properties?: readonly Node[];
  readonly name?: string;
  readonly kind?: string;
  readonly value?: unknown;
}

const ORDERS = new Set(['<', '<=', '>', '>=']);
const EQUALITIES = new Set(['===', '!==']);
const JUMPS = new Set(['BreakStatement', 'ContinueStatement', 'ReturnStatement', 'ThrowStatement']);
const FUNCTIONS = new Set(['ArrowFunctionExpression', 'FunctionDeclaration', 'FunctionExpression']);
/** A `true` or `false` in one of these is a flag or an answer. */
const FLAG_HOLDERS = new Set(['AssignmentPattern', 'CallExpression', 'Property', 'ReturnStatement']);
/** Methods of arrays that select elements by a predicate. */
const SELECTIONS = new Set(['every', 'filter', 'find', 'findLast', 'some']);
/** Calls that decide nothing. */
const IGNORED_CALLS = /^(await )?(super\(|failPoint\(|[\w.#]*\b(log|progress)\b)/;

function isNode(value: unknown): value is Node {
  return typeof value === 'object' && value !== null && 'type' in value && 'start' in value;
}

function childrenOf(node: Node): Node[] {
  const members: unknown[] = Object.values(node);
  return members
    .flat()
    .filter(isNode)
    .sort((one, other) => one.start - other.start || other.end - one.end);
}

function isJunction(node: Node): boolean {
  return node.type === 'LogicalExpression' && node.operator !== '??';
}

function endsWithJump(statement: Node | undefined): boolean {
  const last = statement?.type === 'BlockStatement' ? childrenOf(statement).at(-1) : statement;
  return last !== undefined && JUMPS.has(last.type);
}

/** For a check that leaves, only its absence is subtle. An action can also be done when it must not be. */
function forcedConditions(condition: Node, statement: Node): boolean[] {
  const values = endsWithJump(statement.consequent) && !statement.alternate ? [false] : [false, true];
  // The mutants of the operands are stricter.
  return isJunction(condition) ? values.filter((value) => value !== (condition.operator === '&&')) : values;
}

/** True for `b: 2` in `{ ...a, b: 2 }`, which is an assignment to a copy. */
function isChangedField(node: Node, parent: Node): boolean {
  const first = parent.properties?.[0];
  return parent.type === 'ObjectExpression' && first?.type === 'SpreadElement' && node.type === 'Property';
}

/** Returns the values that mutants force on an expression. */
function forcedValues(node: Node, parent: Node, grandparent: Node): boolean[] {
  if (node.type === 'Literal' && typeof node.value === 'boolean')
    return FLAG_HOLDERS.has(parent.type) ? [!node.value] : [];
  // Each operand is dropped in turn, which is stricter than an exchange of && and ||.
  if (isJunction(parent)) return node.operator === parent.operator ? [] : [parent.operator === '&&'];
  if (parent.test === node && parent.type === 'IfStatement') return forcedConditions(node, parent);
  if (parent.test === node && parent.type === 'ConditionalExpression') return [false, true];
  if (node.type === 'BinaryExpression' && EQUALITIES.has(node.operator ?? '')) return [false, true];
  const isPredicate = parent.body === node && SELECTIONS.has(grandparent.callee?.property?.name ?? '');
  return isPredicate && parent.expression === true && !isJunction(node) ? [false, true] : [];
}

/** Returns the mutants of a file, and its code with a probe for each. Lines keep their numbers. */
export function instrument(file: string, source: string): { mutants: Mutant[]; code: string } {
  const mutants: Mutant[] = [];
  /** The nodes around the one that is being compiled, the outermost first. */
  const ancestors: Node[] = [];
  const textOf = (node: Node) => source.slice(node.start, node.end);

  /** Returns the ID as a string literal. */
  function addMutant(node: Node, kind: string): string {
    const change = `${kind}: ${textOf(node).replaceAll(/\s+/g, ' ')}`;
    const earlier = mutants.filter((mutant) => mutant.change === change).length;
    const id = createHash('sha256').update([file, change, earlier].join()).digest('hex').slice(0, 12);
    mutants.push({ id, file, line: source.slice(0, node.start).split('\n').length, kind, change });
    return `'${id}'`;
  }

  function compileChildren(node: Node): string {
    let code = '';
    let position = node.start;
    for (const child of childrenOf(node)) {
      // The key and the value of `{ name }` are the same text.
      if (child.start < position) continue;
      code += source.slice(position, child.start) + compile(child, node);
      position = child.end;
    }
    return code + source.slice(position, node.end);
  }

  function compileOwn(node: Node): string {
    const { type, left, operator = '', right, expression } = node;
    if (type === 'BinaryExpression' && left && right && ORDERS.has(operator)) {
      const id = addMutant(node, 'other boundary');
      return `mutation.compare(${id}, ${compile(left, node)}, '${operator}', ${compile(right, node)})`;
    }
    if (type === 'ExpressionStatement' && isNode(expression)) {
      // A constructor that lacks an assignment fails at once.
      if (expression.type === 'AssignmentExpression' && ancestors.at(-3)?.kind === 'constructor')
        return compileChildren(node);
      if (IGNORED_CALLS.test(textOf(expression))) return textOf(node);
      return `mutation.skips(${addMutant(expression, 'dropped')}) || (${compile(expression, node)});`;
    }
    return compileChildren(node);
  }

  /** The comparisons of a transaction are the elements of its property `if`. */
  function isComparison(list: Node): boolean {
    return list.type === 'ArrayExpression' && source.endsWith('if: ', list.start);
  }

  function compile(node: Node, parent: Node): string {
    ancestors.push(parent);
    // Code outside of functions runs only once, when its module is loaded.
    const isInFunction = ancestors.some(({ type }) => FUNCTIONS.has(type));
    const code = isInFunction ? compileWithMutants(node, parent) : compileChildren(node);
    ancestors.pop();
    return code;
  }

  function compileWithMutants(node: Node, parent: Node): string {
    let code = compileOwn(node);
    if (isChangedField(node, parent))
      return `...(mutation.skips(${addMutant(node, 'not changed')}) ? {} : { ${code} })`;
    if (isComparison(parent))
      return `...(mutation.skips(${addMutant(node, 'not compared')}) ? [] : [${code}])`;
    for (const forced of forcedValues(node, parent, ancestors.at(-2) ?? parent))
      code = `mutation.force(${addMutant(node, `always ${String(forced)}`)}, ${String(forced)}, ${code})`;
    return code;
  }

  // oxlint-disable-next-line typescript/no-deprecated -- Vitest does not export its successor
  const program: unknown = parseAst(source, { lang: 'ts' });
  if (!isNode(program)) throw new Error(`cannot parse ${file}`);
  return { mutants, code: compileChildren({ ...program, start: 0, end: source.length }) };
}
