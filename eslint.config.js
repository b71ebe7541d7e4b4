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
  ['operations'],
  ['volumes'],
  ['cluster', 'scheduler', 'inventory'],
  ['state', 'dataplane'],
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
  express: ['volume-driver', 'admin', 'standalone', 'cluster'],
  'node:child_process': ['dataplane'],
  'node:dgram': ['cluster'],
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

/** Imports go downwards only, and every file has a layer. */
const imports = {
  create(context) {
    const from = roomOf(context.filename);
    const check = (node) => {
      const name = node.source?.value;
      if (typeof name !== 'string') return;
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
      ImportDeclaration: check,
      ImportExpression: check,
      ExportNamedDeclaration: check,
      ExportAllDeclaration: check,
    };
  },
};

export default tseslint.config(
  { ignores: ['dist/', 'build/', 'node_modules/'] },
  ...tseslint.configs.strictTypeChecked,
  ...tseslint.configs.stylisticTypeChecked,
  {
    languageOptions: {
      parserOptions: {
        project: ['./tsconfig.json', './test/tsconfig.json'],
        tsconfigRootDir: import.meta.dirname,
      },
    },
    rules: {
      '@typescript-eslint/switch-exhaustiveness-check': 'error',
      '@typescript-eslint/consistent-type-imports': 'error',
      '@typescript-eslint/no-unused-vars': ['error', { argsIgnorePattern: '^_', ignoreRestSiblings: true }],
      'max-lines': ['error', { max: 400, skipBlankLines: true, skipComments: true }],
      'max-lines-per-function': ['error', { max: 50, skipBlankLines: true, skipComments: true }],
      complexity: ['error', 10],
      'max-params': ['error', 4],
      'no-restricted-syntax': [
        'error',
        { selector: 'ExportDefaultDeclaration', message: 'named exports only' },
        {
          selector: "ThrowStatement > NewExpression[callee.name='Error']",
          message: 'throw an AppError with a code',
        },
      ],
      'no-restricted-properties': [
        'error',
        { object: 'process', property: 'env', message: 'settings come from config/' },
      ],
    },
  },
  {
    files: ['src/**/*.ts'],
    plugins: { layers: { rules: { imports } } },
    rules: { 'layers/imports': 'error' },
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
      'no-restricted-syntax': 'off',
      '@typescript-eslint/no-non-null-assertion': 'off',
    },
  },
  { files: ['eslint.config.js'], extends: [tseslint.configs.disableTypeChecked] },
);
