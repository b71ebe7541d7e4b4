/**
 * Chooses what may leave the host of the engine's error for the start of a user's container. That error can
 * quote the command, a variable, the URL of a log driver, or the password in the options of a network share.
 */
import { START_FAILURES } from './container-state.js';

/** These have only words of Docker and Linux, names, paths of mounts, and addresses. */
const KNOWN_PHRASES = [
  // The whole answer of a volume plugin. Docker's own driver quotes the options of the mount.
  /error while mounting volume '[^']*(?<!_data)': (?!failed to mount local volume).*/,
  /VolumeDriver\.(Get|Mount): .*/,
  /error while mounting volume '[^']*'/,
  /failed to mount local volume/,
  /error mounting "[^"]*" to rootfs at "[^"]*"/,
  /bind source path does not exist: \S+/,
  /error while creating mount source path '[^']*'/,
  /adding custom device "[^"]*"/,
  /could not select device driver/,
  /failed to initialize logging driver/,
  /Bind for \S+ failed: port is already allocated/,
  /listen \w+ \S+: bind/,
  /port is already allocated|address already in use|cannot assign requested address/,
  /no available \w+ addresses/,
  /no such container|container is marked for removal|cannot start a paused container/,
  /unable to find (user|group)/,
  /OCI runtime \w+ failed|executable file not found|exec format error/,
  /no such (file or directory|device|host)|(not|is) a directory|read-only file system|invalid argument/,
  /permission denied|operation not permitted|no space left on device|cannot allocate memory|input\/output error/,
  /connection (refused|timed out)|no route to host|network is unreachable|context deadline exceeded/,
  // Callers tell the kinds of failures apart by these.
  ...START_FAILURES.values(),
];

const ANY_KNOWN_PHRASE = new RegExp(KNOWN_PHRASES.map(({ source }) => source).join('|'), 'gi');

/** Returns the known phrases of the error, in their order. Empty if it has none. */
export function knownPhrasesOf(error: string): string {
  return [...new Set(error.match(ANY_KNOWN_PHRASE))].join(': ');
}

/** The known phrases, without those that the engine puts before the error of a volume driver. */
export function driverErrorOf(error: string): string {
  return knownPhrasesOf(error).replace(/^error while mounting volume '[^']*': (VolumeDriver\.Mount: )?/, '');
}

/** Says why a container has not started, and where its host has the engine's whole error. */
export function describeFailedStart(error: string): string {
  const phrases = knownPhrasesOf(error) || 'Docker has refused it';
  return `${phrases} ("docker inspect" on its host shows the whole error)`;
}
