/** The project's own lint rules. .oxlintrc.json says where each applies. */
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { noMessageMatching } from './lint-messages.js';

/**
 * The folders of src/, from top to bottom. A folder imports only from lower ones, and from those in its own
 * line.
 */
const layers = [
  ['main', 'cli-main', 'app'],
  ['services'],
  ['cli'],
  ['admin'],
  ['registrator'],
  ['operations'],
  ['volumes'],
  ['cluster'],
  ['dataplane'],
  ['docker'],
  ['config', 'context', 'errors', 'log', 'lib'],
];

/** No service builds on these, so each can be left out (without-service.sh). */
const optionalServices = ['backups', 'failover', 'replication'];

/** Packages that only the listed folders may import. */
const owners = {
  commander: ['cli'],
  dockerode: ['docker'],
  etcd3: ['cluster'],
  express: ['volumes', 'admin', 'registrator'],
  'node:child_process': ['dataplane', 'cli', 'lib'],
  'node:dgram': ['cluster', 'services'],
  '@peculiar/x509': ['cluster'],
  'prom-client': ['registrator'],
  'quickjs-emscripten-core': ['registrator'],
};

const source = path.join(import.meta.dirname, '../../src');
const nameOf = (file) => path.relative(source, file).replace(/\.[jt]sx?$/, '');
const roomOf = (file) => nameOf(file).split(path.sep)[0];
const serviceOf = (file) => /^services\/([^/]+)\//.exec(nameOf(file))?.[1];
const isFront = (file) => /^services\/[^/]+\/(cli\/)?front$/.test(nameOf(file));
const serviceList = path.join(source, 'services/list.ts');
/**
 * The command is bundled into one file, and must start within 0.1 s. So it loads no package but commander.
 */
const isOfCommand = (file) => /^(cli-main$|cli\/|services\/[^/]+\/cli\/)/.test(nameOf(file));
const layerOf = (room) => layers.findIndex((names) => names.includes(room));

/** The page of the dashboard runs in a browser, and is bundled separately. */
const page = path.join(source, 'cli/dashboard/page/');
const ofPage = ['preact', 'preact/hooks', 'uplot'];

function problemOfPackage(file, name) {
  if (file.startsWith(page))
    return ofPage.includes(name) ? null : `the page imports only ${ofPage.join(', ')}`;
  const from = isOfCommand(file) ? 'cli' : roomOf(file);
  if (from === 'cli' && !isPackageOfCommand(name)) return 'the command imports no package but commander';
  const rooms = owners[name];
  return rooms && !rooms.includes(from) ? `only ${rooms.join(', ')} may import ${name}` : null;
}

function problemOfLayer(file, target) {
  const [from, to] = [roomOf(file), roomOf(target)];
  return layerOf(to) < layerOf(from) ? `${from} may not import ${to}: see the layers in src/README.md` : null;
}

function problemOfService(file, target) {
  const [from, to] = [serviceOf(file), serviceOf(target)];
  if (to === undefined || to === from || file === serviceList) return null;
  if (from === undefined) return 'only services/list.ts may name a service';
  if (optionalServices.includes(to)) return `no service may import ${to}`;
  const order = importsOf(serviceList).map(serviceOf);
  if (order.indexOf(to) >= order.indexOf(from))
    return `${from} may import only the services before it in services/list.ts`;
  return isFront(target) ? null : `other services import only ${to}/front.ts and ${to}/cli/front.ts`;
}

/** Finds the imports that remain after compiling. `import { type X }` does, but `import type` does not. */
const LOADED_IMPORT = /(?:^(?:import|export) (?!type )[^;'=]*from |^import |\bimport\()'([^']*)'/gm;
/** Its parts are loaded one by one, each by the program to which it belongs. */
const isServiceIndex = (file) => /^services\/[^/]+\/index$/.test(nameOf(file));
const isPackageOfCommand = (name) => name.startsWith('node:') || name === 'commander';

/**
 * The files through which this import loads a package that the command must not load, and that package; or
 * null.
 */
function findLoadedPackage(file, name, visited = new Set()) {
  if (!name.startsWith('.')) return isPackageOfCommand(name) ? null : [name];
  const loaded = resolveImport(file, name);
  // The rule checks each file of the command by itself.
  if (isOfCommand(loaded) || isServiceIndex(loaded) || visited.has(loaded) || !existsSync(loaded))
    return null;
  visited.add(loaded);
  for (const [, next] of readFileSync(loaded, 'utf8').matchAll(LOADED_IMPORT)) {
    const rest = findLoadedPackage(loaded, next, visited);
    if (rest) return [nameOf(loaded), ...rest];
  }
  return null;
}

/** Only for imports of code: types do not get into a program. */
function problemOfProgram(file, name) {
  if (!isOfCommand(file)) {
    const isForbidden = isOfCommand(resolveImport(file, name)) && !isServiceIndex(file);
    return isForbidden ? 'the plugin imports only types of the command' : null;
  }
  const chain = findLoadedPackage(file, name);
  return chain && `the command loads no package but commander: ${chain.join(' → ')}`;
}

function problemOfImport(file, name, isType) {
  if (!name.startsWith('.')) return problemOfPackage(file, name);
  const target = path.resolve(path.dirname(file), name);
  return (
    problemOfLayer(file, target) ??
    problemOfService(file, target) ??
    (isType ? null : problemOfProgram(file, name))
  );
}

/**
 * Returns the listeners that call `check` with each import or re-export of a file, and with the name of its
 * module.
 */
function onEachImport(check) {
  const listener = (node) => {
    if (typeof node.source?.value === 'string') check(node, node.source.value);
  };
  return {
    ImportDeclaration: listener,
    ImportExpression: listener,
    TSImportType: listener,
    ExportNamedDeclaration: listener,
    ExportAllDeclaration: listener,
  };
}

/** Imports go downwards only, and every file has a layer. */
const imports = {
  create(context) {
    const from = roomOf(context.filename);
    const check = (node, name) => {
      const isType = node.type === 'TSImportType' || (node.importKind ?? node.exportKind) === 'type';
      const message = problemOfImport(context.filename, name, isType);
      if (message) context.report({ node, message });
    };
    return {
      Program(node) {
        if (layerOf(from) === -1)
          context.report({ node, message: `${from} has no layer: give it one in plugin/dev/lint-rules.js` });
      },
      ...onEachImport(check),
    };
  },
};

/** Finds `from './x.js'` and `import('./x.js')`. Parsing every imported file again would take much longer. */
const RELATIVE_IMPORT = /(?:\bfrom |\bimport\(?\s*)'(\.[^']*)'/g;
const resolveImport = (file, name) => path.resolve(path.dirname(file), name).replace(/\.js$/, '.ts');
/**
 * By file. An editor keeps this process running, so an entry expires. To ask for the time of the file instead
 * would take a million system calls in each run.
 */
const knownImports = new Map();
const KNOWN_MS = 5000;

function importsOf(file) {
  if ((knownImports.get(file)?.expiresAt ?? 0) < Date.now()) {
    const found = existsSync(file) ? readFileSync(file, 'utf8').matchAll(RELATIVE_IMPORT) : [];
    const files = Array.from(found, ([, name]) => resolveImport(file, name));
    knownImports.set(file, { expiresAt: Date.now() + KNOWN_MS, files });
  }
  return knownImports.get(file).files;
}

/**
 * The files through which `from` imports `to`, both included; null if it does not. Skips the files in
 * `visited`, and adds to them.
 */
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

/**
 * No file imports itself through other files. Imports of types count too: a reader has to follow them just
 * the same.
 */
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

/** Prettier's `printWidth`. Prettier does not wrap comments. */
const WIDTH = 110;

const wrappedComments = {
  create: (context) => ({
    Program() {
      const { lines } = context.sourceCode;
      for (const comment of context.sourceCode.getAllComments()) {
        const own = lines.slice(comment.loc.start.line - 1, comment.loc.end.line);
        if (own.some((line) => line.length > WIDTH) && !comment.value.includes('oxlint-disable'))
          context.report({ node: comment, message: `wrap this comment at ${WIDTH} columns` });
      }
    },
  }),
};

/**
 * Returns a rule that reports each node that matches one of the selectors, with the message of that selector.
 */
const forbid = (messages) => ({
  create: (context) =>
    Object.fromEntries(
      Object.entries(messages).map(([selector, message]) => [
        selector,
        (node) => context.report({ node, message }),
      ]),
    ),
});

export default {
  meta: { name: 'openebs' },
  rules: {
    layers: imports,
    'no-cycles': noCycles,
    'wrapped-comments': wrappedComments,
    'no-message-matching': noMessageMatching,
    'named-exports': forbid({ ExportDefaultDeclaration: 'named exports only' }),
    'app-errors': forbid({
      "ThrowStatement > NewExpression[callee.name='Error']": 'throw an AppError with a code',
    }),
    // These make code shorter, but harder to read.
    'no-dense-syntax': forbid({
      "TSTypeReference[typeName.name='ReturnType']":
        'declare a named interface, and let the function return it',
      'SpreadElement > ObjectExpression': 'write the fields in place, without spreading a literal',
    }),
    // Tests may do this, to keep the words of a command on few lines.
    'no-spread-list': forbid({
      'SpreadElement > ArrayExpression': 'write the items in place, without spreading a literal',
    }),
  },
};
