/** Selects the version of the Docker engine's API, which is part of each request's path. */

/**
 * The newest version whose answers this code was tested with. Docker 25 and later speak it; Docker 20.10
 * speaks 1.41.
 */
const KNOWN = '1.44';

/**
 * The field that the Docker API of the cluster adds to the answer to GET /info: why hosts are missing from
 * its sums.
 */
export const MISSING_HOSTS = 'OpenebsMissingHosts';

/** Part of the answer to GET /version. */
export interface ApiVersions {
  readonly ApiVersion?: string;
  readonly MinAPIVersion?: string;
}

/**
 * Returns the version that is closest to the known one among those that the engine speaks, as the beginning
 * of a path: `/v1.41`. Empty if the engine does not name its versions: it then answers in its newest one.
 */
export function apiPrefix(versions: ApiVersions): string {
  return isVersion(versions.ApiVersion ?? '') ? `/v${closestVersion(KNOWN, versions)}` : '';
}

/** Returns the version that is closest to the wanted one among those that the engine speaks. */
export function closestVersion(
  wanted: string,
  { ApiVersion: newest = '', MinAPIVersion: oldest = '' }: ApiVersions,
): string {
  if (isVersion(newest) && isOlder(newest, wanted)) return newest;
  return isVersion(oldest) && isOlder(wanted, oldest) ? oldest : wanted;
}

function isVersion(text: string): boolean {
  return /^\d+\.\d+$/.test(text);
}

/**
 * True if `version` is older than `other`, by their first two numbers. False for a text that is not a
 * version.
 */
export function isOlder(version: string, other: string): boolean {
  const [major = NaN, minor = NaN] = version.split(/[.-]/).map(Number);
  const [otherMajor = NaN, otherMinor = NaN] = other.split('.').map(Number);
  return major < otherMajor || (major === otherMajor && minor < otherMinor);
}
