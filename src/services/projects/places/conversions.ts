/** Compares what `project protect` has converted with the Compose files as they are now. Pure functions. */
import path from 'node:path';
import { isWithin } from '../../../lib/paths.js';
import type { DeclaredMount } from '../model/deployment.js';
import type { Conversion, Protection } from '../model/state.js';
import type { PlaceMount } from '../model/place.js';

export function isSameMount(one: PlaceMount, other: PlaceMount): boolean {
  return one.service === other.service && one.target === other.target;
}

/** Adds conversions, each in place of an earlier one whose volume had the same name. */
export function withConversions(existing: readonly Conversion[], added: readonly Conversion[]): Conversion[] {
  return [...existing.filter(({ volume }) => !added.some((one) => one.volume === volume)), ...added];
}

/** Notes which of its mounts the Compose files have with its source. */
export function withDeclarations(
  conversion: Conversion,
  declared: readonly DeclaredMount[] = [],
): Conversion {
  const isDeclared = (mount: PlaceMount) =>
    declared.some((one) => isSameMount(one, mount) && one.source === conversion.source);
  const mounts = conversion.mounts.map((mount) =>
    isDeclared(mount) ? { ...mount, isDeclared: true } : mount,
  );
  return { ...conversion, mounts };
}

/**
 * Returns the mounts that the user has changed to another source, and that the override file replaces. A
 * mount that the user has only deleted does not count: the volume then is all that the service has there.
 */
export function hiddenMountsOf(
  { from, mounts, source }: Conversion,
  declared: readonly DeclaredMount[] = [],
): DeclaredMount[] {
  const known = mounts.filter(({ isDeclared }) => isDeclared === true || from === 'anonymous volume');
  return declared.filter(
    (one) => !['', source].includes(one.source) && known.some((mount) => isSameMount(one, mount)),
  );
}

/** Returns the protection of a project whose directory was moved, or restored elsewhere. */
export function inDirectory(protection: Protection, directory: string): Protection {
  const { conversions, directory: from = directory, excluded, kept, override } = protection;
  const moved = (key: string) => (isWithin(key, from) ? path.join(directory, path.relative(from, key)) : key);
  return {
    ...protection,
    kept: kept.map(moved),
    excluded: excluded.map(moved),
    conversions: conversions.map((one) => ({ ...one, source: moved(one.source) })),
    override: override && moved(override),
    directory,
  };
}
