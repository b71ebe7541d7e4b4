/** Finds the variables that a user's shell has given Compose, and that no file of the project has. */
import path from 'node:path';
import { mountsOf } from '../../../docker/container-spec.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { asList, asText } from '../../../lib/json.js';
import { splitPair } from '../../../lib/text.js';
import { type DeclaredMount, type Definition, textOf } from '../manifest.js';
import { type WrittenService, writtenServicesOf } from './compose-file.js';
import { interpolate, namesIn, parseEnvFile, type Variables } from './variables.js';

/** Each shell has these, or Compose sets them itself. */
export const ALWAYS_SET = 'HOME LANG LOGNAME PATH PWD SHELL TERM USER COMPOSE_PROJECT_NAME'.split(' ');

/**
 * Stands for the value of a variable that is set, and matches each text. Compose may read the quotes of an
 * env file in another way than Node does.
 */
const ANY = '\0';

/**
 * Returns their names. It knows them by a container that differs from what the files alone would give.
 * Many Compose files also name optional variables, which nobody has set.
 */
export function variablesFromShell({
  containers,
  deployment: { contents, files, source },
}: Pick<Definition, 'containers' | 'deployment'>): string[] {
  if (contents?.setVariables === undefined) return [];
  const set = new Map([...ALWAYS_SET, ...contents.setVariables].map((name) => [name, ANY]));
  // The files of the project override those that they extend.
  const ordered = [...contents.composeFiles, ...source.files];
  const texts = ordered
    .filter((file, index) => ordered.lastIndexOf(file) === index)
    .map((file) => textOf(files.find((one) => one.path === file)));
  const services = writtenServicesOf(texts);
  // Some versions of Compose take the value for a name without one from `env_file`.
  const isInNoFile = (name: string) => !files.some((file) => parseEnvFile(textOf(file)).has(name));
  // A manager such as Portainer resolves relative paths in its own container.
  const declared = contents.manager ? [] : (contents.mounts ?? []);
  const found = containers.flatMap((container) => {
    const written = services.get(container.service);
    if (written === undefined) return [];
    const environment = environmentOf(container);
    return [
      ...differingValues(container, written, set).flatMap(namesIn),
      ...differingMounts(container, written, set, declared).flatMap(namesIn),
      ...written.passedOn.filter((name) => environment.get(name) && isInNoFile(name)),
    ];
  });
  const required = contents.unsetVariables.filter((name) =>
    texts.some((text) => text.includes(`\${${name}?`) || text.includes(`\${${name}:?`)),
  );
  return [...new Set([...found, ...required])].filter((name) => !set.has(name));
}

function withoutShell(text: string, set: Variables): string {
  return interpolate(text, set, () => undefined);
}

/** Returns the texts of the Compose files that, without a shell, would give the container another value. */
function differingValues(container: SavedContainer, written: WrittenService, set: Variables): string[] {
  const { image, spec } = container;
  const environment = environmentOf(container);
  const compared = [
    ...Array.from(written.environment, ([key, text]) => ({ text, actual: environment.get(key) })),
    ...Array.from(written.labels, ([key, text]) => ({ text, actual: spec.Labels?.[key] })),
    { text: written.image, actual: image.reference === image.id ? undefined : image.reference },
  ];
  return compared
    .filter(({ text, actual }) => actual !== undefined && !matches(withoutShell(text, set), actual))
    .map(({ text }) => text);
}

/** Returns the mounts in the Compose files that, without a shell, would give the container another path. */
function differingMounts(
  { service, spec }: SavedContainer,
  written: WrittenService,
  set: Variables,
  declared: readonly DeclaredMount[],
): string[] {
  const mounts = written.mounts.map((text) => {
    const [source = '', target = ''] = withoutShell(text, set).split(':');
    return { text, source, target: path.resolve('/', target) };
  });
  return mountsOf(spec).flatMap(({ source, target, type }) => {
    const mount = mounts.findLast((one) => one.target === target);
    if (type !== 'bind' || mount === undefined) return [];
    const resolved = declared.find((one) => one.service === service && one.target === target)?.source;
    const isRelative = mount.source.startsWith('.') && !mount.source.includes(ANY);
    const pattern = isRelative && resolved !== undefined ? resolved : patternOfPath(mount.source);
    return matches(pattern, source) ? [] : mount.text;
  });
}

function environmentOf({ spec }: SavedContainer): Map<string, string> {
  return new Map(asList(spec['Env']).map((entry) => splitPair(asText(entry))));
}

/** Keeps only the end of a path that is relative, or that has a variable. */
function patternOfPath(written: string): string {
  const end = written.slice(written.lastIndexOf(ANY) + 1).replace(/^~/, '');
  if (end === written && path.isAbsolute(written)) return path.resolve(written);
  return ANY + path.resolve('/', end).slice(1);
}

function matches(pattern: string, text: string): boolean {
  const [first = '', ...others] = pattern.split(ANY);
  const last = others.pop();
  if (last === undefined) return text === first;
  if (!text.startsWith(first)) return false;
  let rest = text.slice(first.length);
  for (const part of others) {
    if (!rest.includes(part)) return false;
    rest = rest.slice(rest.indexOf(part) + part.length);
  }
  return rest.endsWith(last);
}
