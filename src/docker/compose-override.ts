/** Writes a Compose file that replaces mounts of services. The command uses this module too. */

interface ServiceMount {
  readonly service: string;
  readonly target: string;
  readonly isReadOnly: boolean;
}

export interface OverrideContent {
  /** Lines that begin with `#`. */
  readonly comment: readonly string[];
  /** The volumes that take the place of other mounts. They are external, so `down --volumes` leaves them. */
  readonly mounted: readonly { readonly volume: string; readonly mounts: readonly ServiceMount[] }[];
}

/** Begins the names in the Compose file, so that they differ from the user's. */
export const KEY_PREFIX = 'openebs-';

export function overrideText({ comment, mounted }: OverrideContent): string {
  const uses = mounted.flatMap(({ mounts, volume }) => mounts.map((mount) => ({ ...mount, volume })));
  const services = [...new Set(uses.map(({ service }) => service))].flatMap((name) => [
    `  ${literal(name)}:`,
    '    volumes:',
    ...uses
      .filter(({ service }) => service === name)
      // Without `nocopy`, Docker would fill an empty volume from the image, which it never does with a
      // directory.
      .map(({ isReadOnly, target, volume }) => {
        const place = `source: ${literal(KEY_PREFIX + volume)}, target: ${literal(target)}`;
        return `      - { type: volume, ${place}, ${isReadOnly ? 'read_only: true, ' : ''}volume: { nocopy: true } }`;
      }),
  ]);
  const volumes = mounted.map(
    ({ volume }) => `  ${literal(KEY_PREFIX + volume)}: { name: ${literal(volume)}, external: true }`,
  );
  const section = (name: string, lines: readonly string[]) =>
    lines.length === 0 ? [`${name}: {}`] : [`${name}:`, ...lines];
  return [...comment, ...section('services', services), ...section('volumes', volumes), ''].join('\n');
}

/** JSON is valid YAML. Compose would take a single dollar sign for a variable. */
function literal(text: string): string {
  return JSON.stringify(text).replaceAll('$', () => '$$');
}
