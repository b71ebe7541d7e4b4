/**
 * True for a name that Docker gives to a volume without one. Docker tells a driver nothing else about that.
 */
export function isAnonymousVolume(name: string): boolean {
  return /^[0-9a-f]{64}$/.test(name);
}

/** Shortens the name of an anonymous volume, as Docker shortens IDs. Leaves any other name as it is. */
export function shortNameOf(name: string): string {
  return isAnonymousVolume(name) ? name.slice(0, 12) : name;
}

/** Returns what users read for a volume, where they need not type its name. */
export function shownNameOf(name: string): string {
  return isAnonymousVolume(name) ? `${shortNameOf(name)} (anonymous)` : name;
}
