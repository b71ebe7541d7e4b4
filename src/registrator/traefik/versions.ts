/** Compares versions of Traefik. It also adds options in patch releases, and to several lines at once. */

/** `3.6.12`, or `3.6` for an unknown patch of that line. */
export type Version = string;

/** 2.11 and all that follow. */
export const versionPattern = /^v?(2\.11|[3-9]\.\d{1,3})(\.\d{1,3})?$/;

/** The newest line whose options are known. */
export const NEWEST: Version = '3.7';

interface Release {
  /** Grows with the major and the minor number. */
  readonly line: number;
  readonly patch: number | undefined;
}

function parse(version: Version): Release {
  const [major = 0, minor = 0, patch] = version.replace(/^v/, '').split('.').map(Number);
  return { line: major * 1000 + minor, patch };
}

/**
 * The release that this version lacks for an option. Null: it has the option.
 * @param since the first release that has the option; before it, patches of older lines that also have it
 */
export function missingRelease(version: Version, since: readonly Version[] = []): Version | null {
  const { line, patch = 0 } = parse(version);
  const release = since.find((one) => parse(one).line === line) ?? since.at(-1);
  if (release === undefined) return null;
  const needed = parse(release);
  const hasOption = line === needed.line ? patch >= (needed.patch ?? 0) : line > needed.line;
  return hasOption ? null : release;
}

/**
 * True if the version names the line of the release, but no patch: Traefik may be older or newer than the
 * release.
 */
export function mayBeAtLeast(version: Version, release: Version): boolean {
  const { line, patch } = parse(version);
  return patch === undefined && line === parse(release).line;
}
