/**
 * The lint rule "no-message-matching": code never decides by the text of a message. Whoever rewords a message
 * must not change what the plugin does.
 *
 * A rule gets no types, so it knows a message by its name, and follows it through the file: into variables,
 * parameters, templates and changes of case.
 */

/** These names always hold a sentence. Each also counts at the end of a longer name, as in `lastMessage`. */
const SENTENCES = ['message', 'remark', 'remedy', 'advice', 'warning', 'stderr', 'todo', 'meanwhile'];
/** These hold a sentence, an error, or a code such as "renewed". */
const SENTENCES_OR_CODES = [
  'problem',
  'reason',
  'cause',
  'why',
  'error',
  'err',
  'failure',
  'blocker',
  'refusal',
  'what',
  'note',
];

const CODE = /^[a-z_-]+$/;
const CONSTANT = /^[A-Z][A-Z_\d]+$/;

/** Methods of a string that search it. */
const SEARCHES = new Set([
  'endsWith',
  'includes',
  'indexOf',
  'lastIndexOf',
  'match',
  'matchAll',
  'replace',
  'replaceAll',
  'search',
  'split',
  'startsWith',
]);
/** Methods and functions whose result is still the message, or a part of it. */
const CONVERSIONS = new Set([
  'String',
  'asText',
  'at',
  'concat',
  'join',
  'normalize',
  'slice',
  'stringify',
  'substring',
  'toLocaleLowerCase',
  'toLocaleUpperCase',
  'toLowerCase',
  'toString',
  'toUpperCase',
  'trim',
  'trimEnd',
  'trimStart',
]);
/** Methods of a list that pass each item to a function. */
const ITERATIONS = new Set(['every', 'filter', 'find', 'findIndex', 'findLast', 'flatMap', 'map', 'some']);
const WRAPPERS = new Set(['ChainExpression', 'TSAsExpression', 'TSNonNullExpression']);

/** The last word of a name in camel case, without the "Of" of a function such as `messageOf`. */
const lastWordOf = (name) => /[A-Z]?[a-z]*$/.exec(name.replace(/Of$/, ''))[0].toLowerCase();
const unwrap = (node) => (WRAPPERS.has(node.type) ? unwrap(node.expression) : node);

/** The name of a variable or of a property; '' for any other expression. */
function nameOf(wrapped) {
  const node = unwrap(wrapped);
  if (node.type === 'Identifier') return node.name;
  if (node.type !== 'MemberExpression') return '';
  if (!node.computed) return node.property.name;
  return typeof node.property.value === 'string' ? node.property.value : '';
}

function findVariable(context, identifier) {
  for (let scope = context.sourceCode.getScope(identifier); scope; scope = scope.upper) {
    const variable = scope.set.get(identifier.name);
    if (variable) return variable;
  }
  return null;
}

/** What the file passes to a parameter: the arguments of calls, or the list whose items the function gets. */
function argumentsOf(context, { node: owner, name: parameter }) {
  const index = owner.params.indexOf(parameter);
  const { parent } = owner;
  if (parent.type === 'CallExpression' && ITERATIONS.has(nameOf(parent.callee))) {
    const list = unwrap(parent.callee).object;
    return index === 0 && list ? [list] : [];
  }
  const name = parent.type === 'VariableDeclarator' ? parent.id : owner.id;
  if (name?.type !== 'Identifier') return [];
  return (findVariable(context, name)?.references ?? [])
    .filter(({ identifier }) => identifier.parent.callee === identifier)
    .flatMap(({ identifier }) => identifier.parent.arguments[index] ?? []);
}

/** The expressions from which a variable gets its value. For `{ message: text }`, that is the key. */
function originsOf(context, identifier) {
  const variable = findVariable(context, identifier);
  const [definition] = variable?.defs ?? [];
  if (!definition) return [];
  const { parent } = definition.name;
  const binding = parent.type === 'AssignmentPattern' ? parent.parent : parent;
  if (binding.type === 'Property') return binding.key.name === identifier.name ? [] : [binding.key];
  if (definition.type === 'Parameter') return argumentsOf(context, definition);
  const loop = definition.parent?.parent;
  if (loop?.type === 'ForOfStatement') return [loop.right];
  return variable.references.flatMap(({ writeExpr }) => writeExpr ?? []);
}

/** The expressions whose text can become the text of this one. */
function partsOf(context, node) {
  if (WRAPPERS.has(node.type)) return [node.expression];
  switch (node.type) {
    case 'Identifier':
      return originsOf(context, node);
    case 'AwaitExpression':
      return [node.argument];
    case 'LogicalExpression':
      return [node.left, node.right];
    case 'BinaryExpression':
      return node.operator === '+' ? [node.left, node.right] : [];
    case 'ConditionalExpression':
      return [node.consequent, node.alternate];
    case 'TemplateLiteral':
      return node.expressions;
    case 'MemberExpression':
      return node.computed && nameOf(node) === '' ? [node.object] : [];
    case 'CallExpression':
      return CONVERSIONS.has(nameOf(node.callee))
        ? [unwrap(node.callee).object, node.arguments[0]].filter(Boolean)
        : [];
    default:
      return [];
  }
}

/** Whether `fits` is true for the expression, or for anything that its text comes from. */
function comesFrom(context, node, fits, visited = new Set()) {
  if (visited.has(node)) return false;
  visited.add(node);
  return fits(node) || partsOf(context, node).some((part) => comesFrom(context, part, fits, visited));
}

/** Whether the name of a variable, a property or a function such as `messageOf` ends with such a word. */
function isNamed(node, words) {
  const isGetter = node.type === 'CallExpression' && nameOf(node.callee).endsWith('Of');
  const word = lastWordOf(nameOf(isGetter ? node.callee : node));
  return words.includes(word) || words.includes(word.replace(/s$/, ''));
}

/** Whether the node is a text that the source fixes. '' only says whether there is a message at all. */
function isWording(node, { allowsCodes }) {
  if (node.type === 'TemplateLiteral') return node.quasis.some(({ value }) => /[a-z]{2}/i.test(value.raw));
  if (node.type !== 'Literal' || typeof node.value !== 'string') return false;
  return node.value !== '' && !(allowsCodes && CODE.test(node.value));
}

export const noMessageMatching = {
  create(context) {
    const isSentence = (node) => comesFrom(context, node, (one) => isNamed(one, SENTENCES));
    const isMessage = (node) =>
      isSentence(node) || comesFrom(context, node, (one) => isNamed(one, SENTENCES_OR_CODES));
    const isImported = (node) => findVariable(context, node)?.defs[0]?.type === 'ImportBinding';
    const isImportedConstant = (node) =>
      node.type === 'Identifier' && CONSTANT.test(node.name) && isImported(node);

    /** Two messages may be compared with each other, for example to log a repeated one only once. */
    function comparesWithWording(text, other) {
      if (
        !isMessage(text) ||
        (isMessage(other) && other.type !== 'TemplateLiteral' && !CONSTANT.test(nameOf(other)))
      )
        return false;
      const allowsCodes = !isSentence(text);
      return comesFrom(context, other, (one) => isWording(one, { allowsCodes }) || isImportedConstant(one));
    }

    /** The items of a list or a set that the source spells out. */
    function itemsOf(list) {
      const items = [];
      comesFrom(context, list, (one) => {
        const literal = one.type === 'NewExpression' ? one.arguments[0] : one;
        if (literal?.type === 'ArrayExpression') items.push(...literal.elements.filter(Boolean));
        return false;
      });
      return items;
    }

    function searchesMessage({ callee, arguments: [argument] }) {
      const { object } = unwrap(callee);
      const method = nameOf(callee);
      if (!object || !argument) return false;
      if (method === 'test' || method === 'exec') return isMessage(argument);
      if (method === 'includes' || method === 'has') {
        if (itemsOf(object).some((item) => comparesWithWording(argument, item))) return true;
        // A list of messages, such as `problems`, is searched for a whole item.
        if (nameOf(object).endsWith('s')) return comparesWithWording(object, argument);
      }
      return SEARCHES.has(method) && isMessage(object);
    }

    const report = (node) =>
      context.report({ node, message: 'do not decide by the text of a message: give it a code or a field' });
    return {
      CallExpression(node) {
        if (searchesMessage(node)) report(node);
      },
      'BinaryExpression[operator=/^[=!]==?$/]'(node) {
        const { left, right } = node;
        if (comparesWithWording(left, right) || comparesWithWording(right, left)) report(node);
      },
      SwitchStatement({ discriminant, cases }) {
        if (cases.some(({ test }) => test && comparesWithWording(discriminant, test))) report(discriminant);
      },
    };
  },
};
