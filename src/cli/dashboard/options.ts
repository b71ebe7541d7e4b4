/** The types of the options of `dashboard`. */
import { isIP } from 'node:net';
import { parseDuration } from '../../lib/duration.js';
import { port, type ValueType } from '../command-line/values.js';

export interface ListenAddress {
  /** An IP address. */
  readonly address: string;
  readonly port: number;
}

export const listenAddress: ValueType<ListenAddress> = {
  placeholder: '[ADDRESS:]PORT',
  allowed: 'a port, or an IP address and a port, such as 8765 or 127.0.0.1:8765',
  parse(typed) {
    const [, ipv6, ipv4, digits = ''] = /^(?:\[(.+)\]:|([\d.]+):)?(\d+)$/.exec(typed) ?? [];
    const [address, number] = [ipv6 ?? ipv4 ?? '127.0.0.1', port.parse(digits)];
    return number === undefined || isIP(address) === 0 ? undefined : { address, port: number };
  },
};

/** Adds the slash that the relative URLs of the page need. */
export const publicUrl: ValueType<URL> = {
  placeholder: 'URL',
  allowed: 'a URL such as https://openebs.example.com',
  parse: (typed) =>
    /^https?:\/\/[^?#@]+$/.test(typed) && URL.canParse(typed)
      ? new URL(typed.replace(/\/?$/, '/'))
      : undefined,
};

/** An open page sends requests more often than this. */
const MIN_IDLE_MS = 5000;
const MAX_IDLE_MS = 7 * 24 * 3_600_000;

/** In milliseconds. `never` is infinite. */
export const idleTime: ValueType<number> = {
  placeholder: 'DURATION',
  allowed: 'a time from 5s to 168h, or never',
  parse(typed) {
    if (typed === 'never') return Infinity;
    const ms = parseDuration(typed) ?? 0;
    return ms >= MIN_IDLE_MS && ms <= MAX_IDLE_MS ? ms : undefined;
  },
};
