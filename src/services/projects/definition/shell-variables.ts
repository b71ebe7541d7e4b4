/** Finds the variables that a user's shell has given Compose, and that no file of the project has. */
import { asList, asText } from '../../../lib/json.js';
import { splitPair } from '../../../lib/text.js';
import { type Definition, textOf } from '../manifest.js';
import { environmentsOf } from './compose-file.js';
import { interpolate } from './variables.js';

/** Each shell has these, or Compose sets them itself. */
const ALWAYS_SET = /^(HOME|LANG|LOGNAME|PATH|SHELL|TERM|USER|COMPOSE_PROJECT_NAME)$/;

/**
 * Returns their names. It knows them by a container whose environment differs from what the files give it.
 * Many Compose files also name optional variables, which nobody has set.
 */
export function variablesFromShell({
  containers,
  deployment,
}: Pick<Definition, 'containers' | 'deployment'>): string[] {
  const { composeFiles = [], unsetVariables = [] } = deployment.contents ?? {};
  if (unsetVariables.length === 0) return [];
  // The files of the project override those that they extend.
  const ordered = [...composeFiles, ...deployment.source.files];
  const environments = environmentsOf(
    ordered
      .filter((file, index) => ordered.lastIndexOf(file) === index)
      .map((file) => textOf(deployment.files.find(({ path }) => path === file))),
  );
  const found = containers.flatMap(({ service, spec }) => {
    const actual = new Map(asList(spec['Env']).map((entry) => splitPair(asText(entry))));
    return [...(environments.get(service) ?? [])].flatMap(([key, written]) => {
      const names = Array.from(written.replaceAll('$$', '').matchAll(/\$\{?(\w+)/g), ([, name = '']) => name);
      // With a variable that a file sets, the values would differ in any case.
      if (!names.every((name) => unsetVariables.includes(name))) return [];
      const withoutShell = interpolate(written, new Map(), () => undefined);
      return (actual.get(key) ?? withoutShell) === withoutShell ? [] : names;
    });
  });
  return [...new Set(found)].filter((name) => !ALWAYS_SET.test(name));
}
