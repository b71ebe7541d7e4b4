import { readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import tseslint from 'typescript-eslint';

/**
 * The layers of src/, from top to bottom. A folder imports only from lower layers; in the first and last layer, also from the
 * others in its layer.
 */
const layers = [
  ['main', 'app', 'cli', 'standalone'],
  ['background'],
  ['startup'],
  ['volume-driver', 'admin', 'registrator', 'cluster-api'],
  ['failover'],
  ['backups'],
  ['imports'],
  ['projects'],
  ['moves'],
  ['snapshots'],
  ['operations'],
  ['volumes'],
  ['cluster', 'scheduler', 'inventory'],
  ['state', 'dataplane', 'link'],
  ['docker', 'volume-options'],
  ['config', 'context', 'errors', 'log', 'lib'],
];

/**
 * Folders from which cli/ may import. Its only package is commander, because the command is bundled into one file and must
 * start within 0.1 s.
 */
const ofCommand = ['cli', 'lib', 'admin'];

/** Packages that only the listed folders may import. */
const owners = {
  commander: ['cli'],
  dockerode: ['docker'],
  etcd3: ['state'],
  express: ['volume-driver', 'admin', 'standalone'],
  'node:child_process': ['dataplane', 'cli'],
  'node:dgram': ['cluster', 'projects'],
  '@peculiar/x509': ['cluster'],
  'prom-client': ['registrator'],
  'quickjs-emscripten-core': ['registrator'],
};

const source = path.join(import.meta.dirname, 'src');
const roomOf = (file) =>
  path
    .relative(source, file)
    .split(path.sep)[0]
    .replace(/\.[jt]s$/, '');
const layerOf = (room) => layers.findIndex((names) => names.includes(room));

function problemOfPackage(from, name) {
  if (from === 'cli' && !name.startsWith('node:') && name !== 'commander')
    return 'cli imports no package but commander';
  const rooms = owners[name];
  return rooms && !rooms.includes(from) ? `only ${rooms.join(', ')} may import ${name}` : null;
}

function problemOfRoom(from, to, isType) {
  if (from === to) return null;
  if (from === 'cli')
    return ofCommand.includes(to) && (to !== 'admin' || isType)
      ? null
      : 'cli imports lib/, and types of admin/';
  const [own, other] = [layerOf(from), layerOf(to)];
  const isBeside = own === other && own !== 0 && own !== layers.length - 1;
  return other < own || isBeside ? `${from} may not import ${to}: see the layers in src/README.md` : null;
}

/** Returns the listeners that call `check` with each import or re-export of a file, and with the name of its module. */
function onEachImport(check) {
  const listener = (node) => {
    if (typeof node.source?.value === 'string') check(node, node.source.value);
  };
  return {
    ImportDeclaration: listener,
    ImportExpression: listener,
    ExportNamedDeclaration: listener,
    ExportAllDeclaration: listener,
  };
}

/** Imports go downwards only, and every file has a layer. */
const imports = {
  create(context) {
    const from = roomOf(context.filename);
    const check = (node, name) => {
      const isType = (node.importKind ?? node.exportKind) === 'type';
      const message = name.startsWith('.')
        ? problemOfRoom(from, roomOf(path.resolve(path.dirname(context.filename), name)), isType)
        : problemOfPackage(from, name);
      if (message) context.report({ node, message });
    };
    return {
      Program(node) {
        if (layerOf(from) === -1)
          context.report({ node, message: `${from} has no layer: give it one in eslint.config.js` });
      },
      ...onEachImport(check),
    };
  },
};

/** Finds `from './x.js'` and `import('./x.js')`. Parsing every imported file again would take much longer. */
const RELATIVE_IMPORT = /(?:\bfrom |\bimport\(?\s*)'(\.[^']*)'/g;
const resolveImport = (file, name) => path.resolve(path.dirname(file), name).replace(/\.js$/, '.ts');
/** By file. An editor keeps this process running, so an entry counts only while the file has the same time. */
const knownImports = new Map();

function importsOf(file) {
  const changedAt = statSync(file, { throwIfNoEntry: false })?.mtimeMs;
  if (changedAt === undefined) return [];
  if (knownImports.get(file)?.changedAt !== changedAt) {
    const found = readFileSync(file, 'utf8').matchAll(RELATIVE_IMPORT);
    knownImports.set(file, { changedAt, files: Array.from(found, ([, name]) => resolveImport(file, name)) });
  }
  return knownImports.get(file).files;
}

/** The files through which `from` imports `to`, both included; null if it does not. Skips the files in `visited`, and adds to them. */
function findImportChain(from, to, visited) {
  if (from === to) return [to];
  if (visited.has(from)) return null;
  visited.add(from);
  for (const next of importsOf(from)) {
    const rest = findImportChain(next, to, visited);
    if (rest) return [from, ...rest];
  }
  return null;
}

/** No file imports itself through other files. Imports of types count too: a reader has to follow them just the same. */
const noCycles = {
  create(context) {
    const visited = new Set();
    return onEachImport((node, name) => {
      if (!name.startsWith('.')) return;
      const chain = findImportChain(resolveImport(context.filename, name), context.filename, visited);
      if (chain === null) return;
      const files = chain.map((file) => path.relative(source, file)).join(' → ');
      context.report({
        node,
        message: `import cycle: ${files}. Move what they share into a file of its own`,
      });
    });
  },
};

/** Each export has a docstring that begins with a description, and has each `@throws` on a line of its own. */
const docstrings = {
  create: (context) => ({
    ExportNamedDeclaration(node) {
      if (!node.declaration) return;
      const comment = context.sourceCode.getCommentsBefore(node).at(-1);
      const text =
        comment?.type === 'Block' && comment.loc.end.line === node.loc.start.line - 1 ? comment.value : '';
      if (!/^\*[\s*]*[^\s*@]/.test(text))
        context.report({ node, message: 'an export needs a docstring that first says what it does' });
      else if (/[^\s*] +@throws/.test(text))
        context.report({ node: comment, message: 'put @throws on a line of its own' });
    },
  }),
};

const restrictedSyntax = [
  { selector: 'ExportDefaultDeclaration', message: 'named exports only' },
  {
    selector: "ThrowStatement > NewExpression[callee.name='Error']",
    message: 'throw an AppError with a code',
  },
];

/** These make code shorter, but harder to read. */
const denseSyntax = [
  {
    selector: "TSTypeReference[typeName.name='ReturnType']",
    message: 'declare a named interface, and let the function return it',
  },
  {
    selector: 'SpreadElement > ObjectExpression',
    message: 'write the fields in place, without spreading a literal',
  },
];

/** Tests may do this, to keep the words of a command on few lines. */
const spreadList = {
  selector: 'SpreadElement > ArrayExpression',
  message: 'write the items in place, without spreading a literal',
};

export default tseslint.config(
  { ignores: ['dist/', 'build/', 'node_modules/'] },
  ...tseslint.configs.strictTypeChecked,
  ...tseslint.configs.stylisticTypeChecked,
  {
    languageOptions: {
      parserOptions: {
        // It includes src/. With a second project, the types of src/ would be computed twice.
        project: './test/tsconfig.json',
        tsconfigRootDir: import.meta.dirname,
      },
    },
    rules: {
      // It takes a tenth of the time, and `erasableSyntaxOnly` forbids enums.
      '@typescript-eslint/no-unsafe-enum-assignment': 'off',
      '@typescript-eslint/switch-exhaustiveness-check': 'error',
      '@typescript-eslint/consistent-type-imports': 'error',
      '@typescript-eslint/no-unused-vars': [
        'error',
        { argsIgnorePattern: '^_', ignoreRestSiblings: true, ignoreUsingDeclarations: true },
      ],
      'max-lines': ['error', { max: 400, skipBlankLines: true, skipComments: true }],
      'max-lines-per-function': ['error', { max: 50, skipBlankLines: true, skipComments: true }],
      complexity: ['error', 10],
      'max-params': ['error', 4],
      'no-restricted-syntax': ['error', ...restrictedSyntax, ...denseSyntax, spreadList],
      'no-restricted-properties': [
        'error',
        { object: 'process', property: 'env', message: 'settings come from config/' },
      ],
    },
  },
  {
    files: ['src/**/*.ts'],
    plugins: { layers: { rules: { imports, 'no-cycles': noCycles } }, readers: { rules: { docstrings } } },
    rules: { 'layers/imports': 'error', 'layers/no-cycles': 'error', 'readers/docstrings': 'error' },
  },
  {
    files: ['src/main.ts', 'src/standalone/main.ts', 'src/cli/main.ts'],
    rules: { 'no-restricted-properties': 'off' },
  },
  {
    files: ['test/**/*.ts', 'docs/**/*.ts', 'eslint.config.js'],
    rules: {
      'max-lines': 'off',
      'max-lines-per-function': 'off',
      'no-restricted-properties': 'off',
      'no-restricted-syntax': ['error', ...denseSyntax],
      '@typescript-eslint/no-non-null-assertion': 'off',
    },
  },
  { files: ['eslint.config.js'], extends: [tseslint.configs.disableTypeChecked] },
);
