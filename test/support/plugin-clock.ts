/**
 * Lets a test set the calendar of a plugin, and makes its regular checks come every few seconds. Its other
 * timers, its monotonic clock, and the clocks of the engine and of etcd stay as they are.
 */
import { mkdirSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { addPluginVariable } from './crash.js';
import type { LabHost } from './lab.js';

/** With much less, the checks alone keep a core busy on a host with several projects. */
const CHECK_MS = 3000;

/** @param minuteMs how long a check waits that runs each minute */
const preloadOf = (minuteMs: number) => `
const { readFileSync } = require('node:fs');
const timers = require('node:timers/promises');
const RealDate = Date;
let offsetMs = 0;
const read = () => { offsetMs = Number(readFileSync('/host/run/openebs/clock-offset', 'utf8')); };
read();
setInterval(read, 250).unref();
const now = () => RealDate.now() + offsetMs;
globalThis.Date = new Proxy(RealDate, {
  construct: (target, values, derived) => Reflect.construct(target, values.length > 0 ? values : [now()], derived),
  get: (target, name) => (name === 'now' ? now : target[name]),
});
const delay = timers.setTimeout;
const isCheck = (ms) => ms > 3000 && ms <= 61_000 && new Error().stack.includes('untilDue');
timers.setTimeout = (ms, ...rest) => delay(isCheck(ms) ? (ms > 50_000 ? ${String(minuteMs)} : ${String(CHECK_MS)}) : ms, ...rest);
require('node:module').syncBuiltinESMExports();
`;

/** Call it before the plugin is enabled. Afterwards, reboot the host only with `rebootAt`. */
export async function enablePluginClock(
  host: LabHost,
  timeMs = Date.now(),
  minuteMs = CHECK_MS,
): Promise<void> {
  writeClock(host, timeMs, minuteMs);
  await addPluginVariable(host, 'NODE_OPTIONS=--require=/host/run/openebs/clock.cjs');
}

/** Reboots the host, whose plugin then starts at this time. */
export function rebootAt(host: LabHost, timeMs: number): Promise<void> {
  return host.reboot(() => {
    writeClock(host, timeMs);
    return Promise.resolve();
  });
}

function writeClock(host: LabHost, timeMs: number, minuteMs = CHECK_MS): void {
  mkdirSync(join(host.run, 'openebs'), { recursive: true, mode: 0o700 });
  writeFileSync(join(host.run, 'openebs/clock.cjs'), preloadOf(minuteMs));
  setPluginClock(host, timeMs);
}

/** The clock runs on from this time. */
export function setPluginClock(host: LabHost, timeMs: number): void {
  const file = join(host.run, 'openebs/clock-offset');
  writeFileSync(`${file}.new`, String(timeMs - Date.now()));
  renameSync(`${file}.new`, file);
}
