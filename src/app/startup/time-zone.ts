/** Finds the time zone of the host. The plugin's own is always UTC. */
import { readFile } from 'node:fs/promises';
import { isTimeZone } from '../../lib/day-start.js';
import { locateOnHost } from '../../lib/host-root.js';

/**
 * Returns its name, or `UTC` if the host does not say it.
 * @param view converts a path on the host to the path in this process
 */
export async function findHostTimeZone(view: (hostPath: string) => string): Promise<string> {
  const { onHost } = await locateOnHost(view, '/etc/localtime');
  // Some hosts have a copy of the zone's file, and its name in another one.
  const name =
    /\/zoneinfo\/(?:posix\/)?(.+)$/.exec(onHost)?.[1] ??
    (await readFile((await locateOnHost(view, '/etc/timezone')).inPlugin, 'utf8').catch(() => '')).trim();
  return /^(Etc\/)?UTC$/.test(name) || !isTimeZone(name) ? 'UTC' : name;
}
