/**
 * True for a name that Docker gives to a volume without one. Docker tells a driver nothing else about that.
 */
export function isAnonymousVolume(name: string): boolean {
  return /^[0-9a-f]{64}$/.test(name);
}
