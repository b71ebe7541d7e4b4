/** Selects the version of the Docker engine's API, which is part of each request's path. */

import { asObject, asText, type JsonObject } from '../lib/json.js';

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

/**
 * Like `apiPrefix`, for a request that sends back what an inspection has shown. An inspection has the
 * engine's newest fields at any version, but a request with an older one is refused or loses them.
 */
export function newestPrefix({ ApiVersion: newest = '' }: ApiVersions): string {
  return isVersion(newest) ? `/v${newest}` : '';
}

/** Since this version, a container has a MAC address for each network. From 1.52 on, only these count. */
const MAC_IN_ENDPOINT = '1.44';

/** Returns the body of such a request as the engine's newest version takes it. */
export function inNewestForm(body: JsonObject, { ApiVersion: newest = '' }: ApiVersions): JsonObject {
  const { MacAddress, ...rest } = body;
  if (asText(MacAddress) === '' || !isVersion(newest) || isOlder(newest, MAC_IN_ENDPOINT)) return body;
  const endpoints = asObject(asObject(body['NetworkingConfig'])['EndpointsConfig']);
  const mode = asText(asObject(body['HostConfig'])['NetworkMode']);
  const network = mode === '' || mode === 'default' ? 'bridge' : mode;
  const EndpointsConfig = { ...endpoints, [network]: { ...asObject(endpoints[network]), MacAddress } };
  return { ...rest, NetworkingConfig: { EndpointsConfig } };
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
