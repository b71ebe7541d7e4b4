import { few, plain } from '../../lib/text.js';

/**
 * Returns a remark for an operation that has failed, and may have left guards at these paths; none without
 * a path. The guards stay, because the Compose files may be there.
 */
export function describeLeftGuards(paths: readonly string[], host: string): string[] {
  if (paths.length === 0) return [];
  return [
    `host ${host} may keep an empty, immutable directory at ${few(paths.map(plain))}, so that nothing starts there without its data: to delete it, run "chattr -i" first`,
  ];
}
