/** Finds the variables that a user's shell has given Compose, and that no file of the project has. */
import path from 'node:path';
import { type SavedFile, textOf } from '../../../dataplane/user-files/shapes.js';
import { mountsOf } from '../../../docker/container-spec.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { asList, asText } from '../../../lib/json.js';
import { splitPair } from '../../../lib/text.js';
import type { DeclaredMount, Deployment } from '../model/deployment.js';
import { type WrittenService, writtenServicesOf } from './compose-file.js';
import { ALWAYS_SET } from '../../../docker/compose-names.js';
import { interpolate, namesIn, parseEnvFile, type Variables } from './variables.js';

/** Each one becomes a gap in the shared record of the project. */
const MAX_REPORTED = 200;
const MAX_NAME_CHARS = 255;

/**
 * Stands for the value of a variable that is set, and matches each text. The definition keeps only the names.
 */
const ANY = '\0';

/**
 * Finds them by a container that differs from what the files alone would give. Many Compose files also name
 * optional variables, which nobody has set.
 * @param containers only those that Compose has created from these files
 */
export function variablesFromShell(
  containers: readonly SavedContainer[],
  { contents, files, source }: Pick<Deployment, 'contents' | 'files' | 'source'>,
): NonNullable<Deployment['shellVariables']> {
  if (contents?.setVariables === undefined) return [];
  const set = new Map([...ALWAYS_SET, ...contents.setVariables].map((name) => [name, ANY]));
  // A service in an extended file may only share its name with one of the project.
  const included = contents.composeFiles.filter(
    (file) => !source.files.includes(file) && contents.extendedFiles?.includes(file) !== true,
  );
  const texts = [...included, ...source.files].map((file) => textOf(files.find((one) => one.path === file)));
  const services = writtenServicesOf(texts);
  // Some versions of Compose take the value for a name without one from `env_file`.
  const inEnvFiles = files
    .filter(({ mount }) => mount === undefined)
    .flatMap((file) => [...parseEnvFile(textOf(file)).keys()]);
  // A manager such as Portainer resolves relative paths in its own container.
  const declared = contents.manager ? [] : (contents.mounts ?? []);
  const withoutComments = texts.join('\n').replaceAll(/(^|\s)#.*/g, '');
  const required = contents.unsetVariables.filter((name) =>
    ['?', ':?'].some((operator) => withoutComments.includes(`\${${name}${operator}`)),
  );
  const found = containers.flatMap((container) => {
    const { service } = container;
    const written = services.get(service);
    if (written === undefined) return [];
    const environment = environmentOf(container);
    const names = new Set([
      ...differingValues(container, written, set).flatMap(namesIn),
      ...differingMounts(container, written, set, declared).flatMap(namesIn),
      ...written.passedOn.filter((name) => environment.get(name) && !inEnvFiles.includes(name)),
      ...required,
    ]);
    return [...names].filter((name) => !set.has(name)).map((name) => ({ service, name }));
  });
  return found.filter(({ name }) => name.length <= MAX_NAME_CHARS).slice(0, MAX_REPORTED);
}

/** Returns the paths of the files that, as env files, would set one of these variables. */
export function filesThatSet(names: readonly string[], files: readonly SavedFile[]): string[] {
  const setsOne = (variables: Variables) => names.some((name) => variables.has(name));
  return files.filter((file) => setsOne(parseEnvFile(textOf(file)))).map((file) => file.path);
}

/** A text with `+`, or with a brace that is not closed, can have any value. */
function withoutShell(text: string, set: Variables): string {
  const filled = interpolate(text, set, () => undefined);
  return /\$\{\w+:?\+/.test(text) || filled.includes('${') ? ANY : filled;
}

/** Returns the texts of the Compose files that, without a shell, would give the container another value. */
function differingValues(container: SavedContainer, written: WrittenService, set: Variables): string[] {
  const { image, spec } = container;
  const environment = environmentOf(container);
  const differing = [
    ...Array.from(written.environment, ([key, text]) => ({ text, actual: environment.get(key) })),
    ...Array.from(written.labels, ([key, text]) => ({ text, actual: spec.Labels?.[key] })),
  ].filter(({ text, actual }) => actual !== undefined && !matches(withoutShell(text, set), actual));
  // Compose 1 can name the image by its ID, and Watchtower adds the default tag.
  const hasSameImage =
    image.reference === image.id ||
    ['', ':latest'].some((tag) => matches(withoutShell(written.image, set) + tag, image.reference));
  return [...differing.map(({ text }) => text), ...(hasSameImage ? [] : [written.image])];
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
