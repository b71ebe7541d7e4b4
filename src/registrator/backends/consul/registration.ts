/**
 * Decides what to do about a service at the Consul agent: register, deregister or nothing. Pure functions.
 *
 * A mark in the Meta of a service shows that this registrator owns it. The agent does not list all fields of
 * a registration, for example its checks. So the Meta also has a digest of the whole registration, which
 * shows whether it has changed.
 */
import { createHash } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { AppError } from '../../../errors.js';
import { withSortedFields } from '../../../lib/json.js';
import type { WantedValue } from '../common.js';

/** Our entries in the Meta of a service. */
export const marks = {
  owner: 'openebs-owner',
  source: 'openebs-source',
  digest: 'openebs-digest',
  /**
   * Tells which token has registered the service. The agent uses that token for all later changes of the
   * catalog, even for the removal, and fails silently when the token is revoked. So a service has to be
   * registered again with each new token.
   */
  token: 'openebs-login',
} as const;

/** A service as the agent lists it, with the fields that are compared. */
export interface AgentService {
  readonly name: string;
  readonly tags: readonly string[];
  readonly meta: Readonly<Record<string, string>>;
  readonly port: number;
  readonly address: string;
  readonly enableTagOverride: boolean;
}

/** Reduces a service to the fields that are compared, and fills in the agent's defaults. */
export function agentService(
  name: string,
  { Tags, Meta, Port, Address, EnableTagOverride }: Partial<z.infer<typeof shape>>,
): AgentService {
  return {
    name,
    tags: Tags ?? [],
    meta: Meta ?? {},
    port: Port ?? 0,
    address: Address ?? '',
    enableTagOverride: EnableTagOverride ?? false,
  };
}

/** A service that is ready to be sent to the agent. */
export interface Registration {
  readonly id: string;
  /** Body of the request that registers the service. */
  readonly body: string;
  /** How the agent lists the service afterwards. */
  readonly service: AgentService;
}

export type ConsulStep =
  | { readonly kind: 'none' }
  | { readonly kind: 'register'; readonly registration: Registration }
  /** `first`: register this before the removal, so that the service has the current token. */
  | { readonly kind: 'deregister'; readonly first?: Registration }
  /** Another program has registered the service. It stays. */
  | { readonly kind: 'foreign' };

/** The fields that are checked here. All others are passed to the agent unchanged. */
const shape = z.looseObject({
  Name: z.string().min(1),
  Tags: z.array(z.string()).nullish(),
  Port: z.int().min(0).max(65_535).nullish(),
  Address: z.string().nullish(),
  Meta: z.record(z.string(), z.string()).nullish(),
  EnableTagOverride: z.boolean().nullish(),
  Check: z.looseObject({}).nullish(),
  Checks: z.array(z.looseObject({})).nullish(),
});

const FIELDS = ['ID', ...Object.keys(shape.shape)];
/** Consul's limit for a value in the Meta of a service, in bytes. */
export const MAX_META_VALUE = 512;

/** What the agent lists for a service, and the facts that tell whether it is ours. */
export interface Found {
  readonly there: AgentService | undefined;
  readonly owner: string;
  /** Digest of the current token. Undefined: there is none. */
  readonly tokenDigest?: string | undefined;
  /** Recognizes services of another registrator. They have no mark, but count as ours. */
  readonly isFormer?: IsFormer | undefined;
  /** True if this process registered the service and Consul has removed it since. */
  readonly isReturning?: boolean;
}

/**
 * True for a service of another registrator that this one replaces. The service is then updated or removed.
 */
export type IsFormer = (id: string, isWanted: boolean) => boolean;

/**
 * Accepts the services of gliderlabs/registrator on this host. Their IDs are `HOST:CONTAINER:PORT`, with
 * `:udp` at the end for UDP. If a container sets the ID with SERVICE_ID, the ID looks different, and the
 * service is never taken over.
 *
 * An unwanted service is removed only if its container does not run. Otherwise the service stays, because it
 * is unknown why no policy wants it.
 */
export function matchGliderlabsServices(hostname: string, mayRun: (container: string) => boolean): IsFormer {
  return (id, isWanted) => {
    if (!id.startsWith(`${hostname}:`)) return false;
    const container = /^([a-zA-Z0-9][a-zA-Z0-9_.-]+):\d+(:udp)?$/.exec(id.slice(hostname.length + 1))?.[1];
    return container !== undefined && (isWanted || !mayRun(container));
  };
}

/** True if the service has this owner's mark, or has no mark and is taken over from a former registrator. */
export function isOurs(id: string, { there, owner, isFormer }: Found, isWanted: boolean): boolean {
  const mark = there?.meta[marks.owner];
  return mark === owner || (there !== undefined && mark === undefined && isFormer?.(id, isWanted) === true);
}

/**
 * Compares the wanted service with the one at the agent, and returns the step that makes them equal.
 * @throws AppError `invalid_argument` for a value that is not a valid service
 */
export function planService(id: string, wanted: WantedValue | null, found: Found): ConsulStep {
  const { there } = found;
  const isOwn = isOurs(id, found, wanted !== null);
  if (!wanted) return isOwn ? planRemoval(id, found) : { kind: 'none' };
  if (there && !isOwn && !wanted.overwrite) return { kind: 'foreign' };
  const registration = registrationOf(id, wanted, found);
  return there && isSame(there, registration.service) ? { kind: 'none' } : { kind: 'register', registration };
}

function planRemoval(id: string, { there, owner, tokenDigest }: Found): ConsulStep {
  if (!there || there.meta[marks.token] === tokenDigest) return { kind: 'deregister' };
  const { name: Name, port: Port, address: Address } = there;
  const value = JSON.stringify({ Name, Port, Address, Check: { TTL: '24h', Status: 'critical' } });
  const first = registrationOf(id, { value, source: there.meta[marks.source] ?? '' }, { owner, tokenDigest });
  return { kind: 'deregister', first };
}

/**
 * Builds the registration of a wanted service, with the marks by which its owner recognizes it later.
 * @throws AppError `invalid_argument`
 */
export function registrationOf(
  id: string,
  { value, source }: Pick<WantedValue, 'value' | 'source'>,
  { owner, isReturning = false, tokenDigest }: Pick<Found, 'owner' | 'isReturning' | 'tokenDigest'>,
): Registration {
  const given = parseService(value);
  const digest = createHash('sha256')
    .update(JSON.stringify(withSortedFields(given)))
    .digest('base64url');
  const meta = {
    ...given.Meta,
    [marks.owner]: owner,
    [marks.source]: cutToBytes(source, MAX_META_VALUE),
    [marks.digest]: digest,
    ...(tokenDigest !== undefined && { [marks.token]: tokenDigest }),
  };
  return {
    id,
    body: JSON.stringify({ ...given, ...(isReturning && asReturning(given)), ID: id, Meta: meta }),
    service: agentService(given.Name, { ...given, Meta: meta }),
  };
}

/**
 * Registers the checks of a returning service as critical. Consul removed the service because it was critical
 * for too long, so the service must not count as healthy until its check passes.
 */
function asReturning({ Check, Checks }: z.infer<typeof shape>): object {
  const checkOf = (check: Readonly<Record<string, unknown>>) =>
    check['DeregisterCriticalServiceAfter'] === undefined ? check : { ...check, Status: 'critical' };
  return { ...(Check && { Check: checkOf(Check) }), ...(Checks && { Checks: Checks.map(checkOf) }) };
}

/**
 * Reads the service that a policy has returned as JSON.
 * @throws AppError `invalid_argument` for a value that is not a valid service
 */
export function parseService(value: string): z.infer<typeof shape> {
  const parsed = shape.safeParse(parseJson(value));
  if (!parsed.success) {
    const problems = parsed.error.issues.map(
      ({ path, message }) => `${path.join('.') || 'value'}: ${message}`,
    );
    throw new AppError('invalid_argument', `invalid Consul service: ${problems.join('; ')}`);
  }
  // Consul ignores the case of field names and uses the last of two equal ones, so an `id` could replace our
  // `ID`.
  for (const name of Object.keys(parsed.data)) {
    const field = FIELDS.find((one) => one.toLowerCase() === name.toLowerCase());
    if (field !== undefined && field !== name)
      throw new AppError('invalid_argument', `invalid Consul service: write ${field} instead of ${name}`);
  }
  return parsed.data;
}

function parseJson(value: string): unknown {
  try {
    return JSON.parse(value);
  } catch (cause) {
    throw new AppError('invalid_argument', 'invalid Consul service: the value is not JSON', { cause });
  }
}

function isSame(there: AgentService, wanted: AgentService): boolean {
  // With EnableTagOverride, others may change the tags in Consul's catalog, and the agent adopts them.
  const compared = wanted.enableTagOverride ? { ...there, tags: wanted.tags } : there;
  return isDeepStrictEqual({ ...compared, meta: { ...compared.meta } }, wanted);
}

/** Shortens a text to this number of bytes, but never in the middle of a character. */
function cutToBytes(text: string, bytes: number): string {
  const all = Buffer.from(text);
  if (all.length <= bytes) return text;
  return new TextDecoder().decode(all.subarray(0, bytes)).replace(/\uFFFD+$/, '');
}
