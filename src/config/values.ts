/** The allowed values of the settings, and their parsers. Each parser throws AppError `invalid_argument`. */
import { isIP } from 'node:net';
import { z } from 'zod';
import { AppError } from '../errors.js';
import { type DayStart, isTimeZone } from '../lib/day-start.js';
import { parseDuration } from '../lib/duration.js';
import { withoutPassword } from '../lib/secrets.js';
import { quote } from '../lib/text.js';
import { formatSize, MAX_VOLUME_BYTES, parseSize, sizeSyntax } from '../lib/size.js';

/**
 * Limits for the size of a volume. The minimum is the smallest size that mkfs accepts (for ext4 with a
 * journal). Sizes are multiples of 4096 bytes, so that target, initiator and loop device agree on the last
 * block.
 */
export const sizeLimits = {
  multipleBytes: 4096,
  minBytes: { ext4: 16 * 1024 ** 2, xfs: 300 * 1024 ** 2 },
  maxBytes: MAX_VOLUME_BYTES,
} as const;

/** The file systems that a volume can have. */
export const fileSystems = ['ext4', 'xfs'] as const;

export type FileSystem = (typeof fileSystems)[number];

/** auto: direct access on the host that stores the data, iSCSI on other hosts. iscsi: iSCSI on all hosts. */
export const accessModes = ['auto', 'iscsi'] as const;

export type AccessMode = (typeof accessModes)[number];

/** A pool is a directory: no slash, no leading dot. */
export const poolPattern = /^[a-z0-9][a-z0-9_.-]{0,62}$/;

/** Converts a string with `read`. An error that `read` throws becomes the error of the setting. */
export function text<T>(read: (value: string) => T) {
  return z.string().transform((value, context): T => {
    try {
      return read(value);
    } catch (reason) {
      context.addIssue({ code: 'custom', message: AppError.from(reason).message, input: value });
      return z.NEVER;
    }
  });
}

function notAllowed(value: string, allowed: string): AppError {
  return new AppError('invalid_argument', `${quote(withoutPassword(value))} is not allowed: give ${allowed}`);
}

/** A setting that must match the pattern. `allowed` describes that for users. */
export function matching(pattern: RegExp, allowed: string) {
  return text((value) => {
    if (!pattern.test(value)) throw notAllowed(value, allowed);
    return value;
  });
}

/** Reads a time of day with an optional time zone. */
export function dayStart(value: string): DayStart {
  const [, hours, minutes, timeZone = ''] = /^([01]?\d|2[0-3]):([0-5]\d)(?: (\S+))?$/.exec(value) ?? [];
  if (hours === undefined || (timeZone !== '' && !isTimeZone(timeZone)))
    throw notAllowed(value, 'a time such as 03:00, or with a time zone, such as "04:30 Europe/Berlin"');
  return { minutes: Number(hours) * 60 + Number(minutes), timeZone };
}

/** A setting that is a decimal number from `min` to `max`. */
export function wholeNumber(min: number, max: number) {
  return text((value) => {
    const number = /^\d{1,10}$/.test(value) ? Number(value) : NaN;
    if (number >= min && number <= max) return number;
    throw notAllowed(value, `a whole number from ${String(min)} to ${String(max)}`);
  });
}

/**
 * A setting such as `30s`, in milliseconds. If `word` is given, it is also allowed: `never` means Infinity.
 */
export function duration(shortest: string, longest: string, word?: 'never' | '0') {
  const [minMs, maxMs] = [parseDuration(shortest) ?? 0, parseDuration(longest) ?? 0];
  return text((value) => {
    if (value === word) return word === 'never' ? Infinity : 0;
    const ms = parseDuration(value);
    if (ms !== undefined && ms >= minMs && ms <= maxMs) return ms;
    const allowed = `a duration from ${shortest} to ${longest}, with its unit: ms, s, m, h or d`;
    throw notAllowed(value, word ? `${word}, or ${allowed}` : allowed);
  });
}

/** Accepts a path on the host below `root`: /var/lib or /run, which are both mounted into the plugin. */
export function hostPath(root: string) {
  return (value: string): string => {
    const path = value.replace(/^\/var\/run\//, '/run/');
    if (isPlainPath(path) && path.startsWith(`${root}/`)) return path;
    throw notAllowed(value, `a path on the host below ${root}: the plugin sees no other directory`);
  };
}

/** Any directory of the host but its root. Drops a slash at the end, which shells add. */
export function directoryPath(value: string): string {
  const path = value.replace(/\/$/, '');
  if (isPlainPath(path)) return path;
  throw notAllowed(value, 'the full path of a directory on the host, such as /mnt/disk/openebs');
}

/** True for an absolute path without invisible characters, and without empty or relative parts. */
function isPlainPath(path: string): boolean {
  const parts = path.split('/').slice(1);
  const isVisible = !/[\p{C}\p{Zl}\p{Zp}]/u.test(path);
  return path.startsWith('/') && isVisible && !parts.some((part) => ['', '.', '..'].includes(part));
}

/** The path of the scheduler's socket; null for the built-in scheduler. */
export function scheduler(value: string): string | null {
  if (value === 'built-in') return null;
  const path = /^unix:(\/(run|var\/lib)\/.+)$/.exec(value)?.[1];
  if (path !== undefined && !path.split('/').includes('..')) return path;
  throw notAllowed(value, 'built-in, or unix:PATH with a path on the host below /run or /var/lib');
}

/** Checks the URL of a server, which may have no user, path or query. `syntax` describes it in the error. */
export function endpoint(
  value: string,
  syntax = 'http://HOST:PORT or https://HOST:PORT (in ETCD_ENDPOINTS also several, separated by commas); user and password have their own settings',
): string {
  const url = URL.canParse(value) ? new URL(value) : undefined;
  const extra = url ? `${url.username}${url.password}${url.search}${url.hash}${url.pathname.slice(1)}` : '';
  if (url && extra === '' && /^https?:$/.test(url.protocol)) return `${url.protocol}//${url.host}`;
  throw notAllowed(value, syntax);
}

export interface SyslogReceiver {
  readonly url: string;
  readonly isTls: boolean;
  readonly host: string;
  readonly port: number;
}

/** The value of the setting SYSLOG; null: the logs go nowhere. */
export type Syslog = SyslogReceiver | null;

/** Where to send the logs of containers; null: nowhere. */
export function syslog(value: string): Syslog {
  if (value === '') return null;
  const [, protocol, host = '', port] =
    /^(tcp|tls):\/\/(\[[0-9a-fA-F:.]+\]|[\w.-]+):(\d{1,5})$/.exec(value) ?? [];
  if (protocol !== undefined && Number(port) > 0 && Number(port) < 65_536)
    return { url: value, isTls: protocol === 'tls', host: host.replace(/^\[|\]$/g, ''), port: Number(port) };
  throw notAllowed(value, 'tcp://HOST:PORT or tls://HOST:PORT');
}

/** Reads a range of ports, `FIRST-LAST`. */
export function targetPorts(value: string) {
  const match = /^(\d{1,5})-(\d{1,5})$/.exec(value);
  const [first, last] = [Number(match?.[1]), Number(match?.[2])];
  if (first >= 1024 && first <= last && last <= 65_535) return { first, last };
  throw notAllowed(value, 'FIRST-LAST, two ports from 1024 to 65535');
}

/** Reads pairs `KEY=VALUE` that are separated by commas. */
export function labels(value: string): Readonly<Record<string, string>> {
  const pairs = value === '' ? [] : value.split(',').map((pair) => pair.trim());
  const entries = pairs.map((pair): [string, string] => {
    const match = /^([a-zA-Z0-9][a-zA-Z0-9_./-]{0,62})=([a-zA-Z0-9_.:/-]{0,128})$/.exec(pair);
    if (match) return [match[1] ?? '', match[2] ?? ''];
    throw notAllowed(pair, 'KEY=VALUE pairs of letters, digits, "_", ".", "/" and "-", separated by commas');
  });
  const record = Object.fromEntries(entries);
  if (Object.keys(record).length === entries.length) return record;
  throw notAllowed(value, 'each label once');
}

/** The policies in registrator/policies/built-in/. */
export const builtInNames = ['objects', 'services', 'vsm', 'skydns', 'loadbalancer', 'traefik'] as const;

export type BuiltInName = (typeof builtInNames)[number];

/**
 * Reads which built-in policies run. Returns null for `none`, which also turns off the policies of the user.
 */
export function policies(value: string): readonly BuiltInName[] | null {
  if (value === 'none') return null;
  if (value === 'own') return [];
  return value.split(',').map((given) => {
    const known = builtInNames.find((name) => name === given.trim());
    if (known !== undefined) return known;
    throw notAllowed(
      given,
      `one or more of ${builtInNames.join(', ')}, separated by commas; or "own" to use only your own policies; or "none" to use no policies`,
    );
  });
}

/** Checks an IP address at which other hosts can reach this one, so `0.0.0.0` and `::` are not allowed. */
export function address(value: string): string {
  if (isIP(value) !== 0 && value !== '0.0.0.0' && value !== '::') return value;
  throw notAllowed(value, 'an IP address at which other hosts reach this host');
}

/** Reads the size of a volume, such as `10G`, in bytes. */
export function size(value: string): number {
  const bytes = parseSize(value, sizeLimits.multipleBytes);
  if (bytes === undefined) throw notAllowed(value, sizeSyntax);
  if (bytes <= sizeLimits.maxBytes) return bytes;
  throw notAllowed(value, `at most ${formatSize(sizeLimits.maxBytes)}`);
}

export interface ListenAddress {
  readonly host: string;
  readonly port: number;
}

/** Reads `ADDRESS:PORT`. An IPv6 address is in brackets. */
export function listenAddress(value: string): ListenAddress {
  const [, bracketed, plain, port] = /^(?:\[([0-9a-fA-F:.]+)\]|([^:]+)):(\d{1,5})$/.exec(value) ?? [];
  const host = bracketed ?? plain ?? '';
  const number = Number(port);
  if (isIP(host) !== 0 && number >= 1 && number <= 65_535) return { host, port: number };
  throw notAllowed(value, 'an IP address and a port, as ADDRESS:PORT, or the word "none"');
}
