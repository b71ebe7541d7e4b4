/**
 * Where users want a volume: `-o host=`, `constraint=`, `affinity=` and `strategy=`, and the defaults for
 * these options.
 */
import { isDeepStrictEqual } from 'node:util';
import { AppError } from '../errors.js';
import { nearest, quote } from './text.js';

/** The names of the options that choose a host. */
export const placementOptions = ['node', 'constraint', 'affinity', 'strategy'] as const;
type PlacementOption = (typeof placementOptions)[number];
/** Options that take several conditions. */
const LISTS: readonly PlacementOption[] = ['constraint', 'affinity'];

/**
 * `local`: the host that creates the volume, then the one with most free space. `spread`: most free space
 * first. `binpack`: least first.
 */
export const strategies = ['local', 'spread', 'binpack', 'random'] as const;

/** How the scheduler chooses among the hosts that are possible. */
export type Strategy = (typeof strategies)[number];

/** What a user asks of the host of a volume or container. */
export interface Placement {
  /** ID or host name; null: any host. */
  readonly node: string | null;
  /** Conditions on the labels and facts of a host. */
  readonly constraints: readonly Condition[];
  /** Conditions on the volumes, containers and images that a host has. */
  readonly affinities: readonly Condition[];
  readonly strategy: Strategy;
}

type Texts = Readonly<Record<string, string>>;

/**
 * Rewrites options in the syntax of Docker's classic Swarm, `-o constraint:disk==ssd`, as
 * `constraint=disk==ssd`. Docker has split such an option at its first `=`.
 */
export function joinConditions(options: Texts): Texts {
  const joined = new Map<string, string>();
  for (const [name, value] of Object.entries(options)) {
    const [, option, key = ''] = /^(constraint|affinity):(.*)$/s.exec(name) ?? [];
    if (option === undefined) joined.set(name, [joined.get(name), value].filter(Boolean).join(','));
    else joined.set(option, [joined.get(option), `${key}=${value}`].filter(Boolean).join(','));
  }
  return Object.fromEntries(joined);
}

/**
 * Reads the placement options of a volume or container, and fills in the defaults.
 * @param defaults as read by `parsePlacementDefaults`, the most important first. They apply to options that
 * the volume does not set. If the volume or one of the defaults sets `node`, all defaults after it are
 * ignored.
 * @returns null if nothing restricts the choice (any host, strategy `local`): then the host that creates the
 * volume stores it
 * @throws `invalid_argument` that names the option, the value and what is allowed
 */
export function parsePlacement(options: Texts, defaults: readonly Texts[]): Placement | null {
  // The labels of containers have Swarm's word, `node`.
  const all: readonly Texts[] = [{ node: options['host'] ?? '', ...options }, ...defaults];
  const named = all.findIndex((source) => (source['node'] ?? '') !== '');
  const sources = named < 0 ? all : all.slice(0, named + 1);
  const read = (name: PlacementOption) =>
    sources.map((source) => source[name]?.trim() ?? '').find((value) => value !== '') ?? '';
  const placement = {
    node: read('node') || null,
    constraints: parseConditions('constraint', read('constraint')),
    affinities: parseConditions('affinity', read('affinity')),
    strategy: readStrategy(read('strategy') || 'local'),
  };
  rejectUnknownKinds(placement.affinities.map(({ key }) => key));
  return isDeepStrictEqual(placement, anywhere) ? null : placement;
}

/** The placement without options: every host is possible, and this one is preferred. */
export const anywhere: Placement = {
  node: null,
  constraints: [],
  affinities: [],
  strategy: 'local',
};

/**
 * Reads the setting PLACEMENT, or the default of the cluster: `strategy=spread constraint=disk==ssd`.
 * @throws `invalid_argument`
 */
export function parsePlacementDefaults(text: string): Texts {
  const options: Record<string, string> = {};
  for (const item of text.split(/\s+/).filter((part) => part !== '')) {
    const [, name = '', value = ''] = /^([a-z]+)=(.+)$/s.exec(item.replace(/^host=/, 'node=')) ?? [];
    if (!isPlacementOption(name) || (name in options && !LISTS.includes(name))) {
      const allowed = `${placementOptions.join('=..., ')}=..., separated by spaces`;
      throw new AppError('invalid_argument', `${quote(item)} is not allowed; allowed: ${allowed}`);
    }
    options[name] = [options[name], value].filter((one) => one !== undefined).join(',');
  }
  parsePlacement(options, []);
  return options;
}

function isPlacementOption(name: string): name is PlacementOption {
  return placementOptions.some((known) => known === name);
}

function readStrategy(value: string): Strategy {
  const found = strategies.find((strategy) => strategy === value);
  if (found) return found;
  const near = nearest(value, strategies);
  const hint = near === undefined ? '' : `; did you mean ${near}?`;
  const text = `option strategy: ${quote(value)} is not allowed; allowed: ${strategies.join(', ')}${hint}`;
  throw new AppError('invalid_argument', text);
}

function rejectUnknownKinds(keys: readonly string[]): void {
  const kinds = ['volume', 'container', 'image'];
  const unknown = keys.find((key) => !kinds.includes(key));
  if (unknown === undefined) return;
  const text = `option affinity: there is no kind ${quote(unknown)}; allowed: volume==NAME, container==NAME, image==NAME, and the same with !=`;
  throw new AppError('invalid_argument', text);
}

/**
 * A condition that a user gives for a host: `disk==ssd`, `zone!=b*`, `kernelversion==~6.*`. Docker's classic
 * Swarm had the same syntax, with `constraint:` or `affinity:` in front, which is still accepted.
 */
export interface Condition {
  /** As the user wrote it. */
  readonly text: string;
  readonly key: string;
  /** False for `!=`. */
  readonly isWanted: boolean;
  /** The value to match; `*` and `?` are wildcards. */
  readonly pattern: string;
  /** With `~`: only a preference. Hosts that do not meet it come last. */
  readonly isSoft: boolean;
}

/** More conditions, or longer values, would block the volume driver for seconds. */
const MAX_CONDITIONS = 32;
const MAX_CHARS = 255;

const CONDITION = /^([a-zA-Z0-9_][a-zA-Z0-9_./-]{0,127})(==?|!=)(~?)([^\s,]{1,200})$/;

/**
 * Reads the conditions of the option `constraint` or `affinity`, which are separated by commas.
 * @throws `invalid_argument` that names the item and the syntax
 */
export function parseConditions(option: 'constraint' | 'affinity', text: string): readonly Condition[] {
  const items = text.split(',').map((item) => item.trim().replace(new RegExp(`^${option}:`), ''));
  const given = items.filter((item) => item !== '');
  if (given.length > MAX_CONDITIONS)
    throw new AppError(
      'invalid_argument',
      `option ${option}: ${String(given.length)} conditions are too many; allowed: ${String(MAX_CONDITIONS)}`,
    );
  return given.map((item) => parseCondition(option, item));
}

function parseCondition(option: string, text: string): Condition {
  const [, key, operator, soft, value] = CONDITION.exec(text) ?? [];
  if (key !== undefined && value !== undefined && !/^\/.*\/$/.test(value))
    return { text, key, isWanted: operator !== '!=', pattern: value, isSoft: soft === '~' };
  const allowed =
    'KEY==VALUE or KEY!=VALUE, separated by commas. In VALUE, * matches any text and ? any character; ~ before VALUE makes the condition a preference';
  throw new AppError(
    'invalid_argument',
    `option ${option}: ${quote(text)} is not allowed; allowed: ${allowed}`,
  );
}

/**
 * True if a host with these values meets the condition. For `==`, one of the values must match; for `!=`,
 * none may match.
 */
export function isMet({ isWanted, pattern }: Condition, values: readonly string[]): boolean {
  return values.some((value) => matchesGlob(pattern, value.slice(0, MAX_CHARS))) === isWanted;
}

/**
 * True if the whole text matches a pattern in which `*` stands for any text and `?` for any character.
 * Ignores case. A regular expression would take exponential time for some patterns; here the time grows at
 * most with the product of both lengths.
 */
export function matchesGlob(pattern: string, text: string): boolean {
  const [wanted, found] = [pattern.toLowerCase(), text.toLowerCase()];
  let at = 0;
  /**
   * `star`: index of the last `*` that was reached in the pattern. `after`: end of the text that this `*`
   * matches so far.
   */
  let star = -1;
  let after = 0;
  for (let index = 0; index < found.length;) {
    if (wanted[at] === '*') {
      star = at;
      after = index;
      at += 1;
    } else if (wanted[at] === '?' || wanted[at] === found[index]) {
      at += 1;
      index += 1;
    } else if (star >= 0) {
      at = star + 1;
      after += 1;
      index = after;
    } else return false;
  }
  return wanted.slice(at).replaceAll('*', '') === '';
}
