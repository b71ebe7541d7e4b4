import { AppError, type ErrorCode } from '../../../errors.js';
import { EtcdError } from '../etcd-error.js';
import { AccessDeniedError } from '../state.js';

/** The etcd that was called, for error messages. */
interface CalledEtcd {
  readonly endpoints: readonly string[];
  readonly auth?: { readonly username: string };
}

/**
 * What a failed call means for the next step:
 * - `refused`: etcd did not carry it out, so it can be sent again.
 * - `unknown`: etcd may have carried it out.
 * - `no_space`: etcd has used up its quota. It may still have carried out the call.
 * - `token`: the login token has expired.
 * - `final`: the same call would fail again.
 */
export type CallOutcome = 'refused' | 'unknown' | 'no_space' | 'token' | 'final';

/** A failed call to etcd: what it means for a retry, and the error for the caller. */
export interface EtcdFailure {
  readonly outcome: CallOutcome;
  readonly error: AppError;
}

interface Rule {
  readonly match: RegExp;
  /** Default: `final`. */
  readonly outcome?: CallOutcome;
  /** Default: `unavailable`. */
  readonly code?: ErrorCode;
  /**
   * Comes after "etcd at <endpoints>". CAUSE is replaced with the text of the error, and USER with the user
   * name.
   */
  readonly say: string;
}

/**
 * Replaces etcd's text for an expired token, because etcd3 logs in again in an endless loop when it sees that
 * text.
 */
export const expiredToken = 'the login token is no longer valid';

const PERMISSION_DENIED = /permission denied/i;

/** The first rule that matches etcd's text applies. */
const rules: readonly Rule[] = [
  {
    match: /database space exceeded/,
    outcome: 'no_space',
    code: 'no_space',
    say: 'has used up its space quota and accepts no writes: compact it, defragment each member, then disarm the NOSPACE alarm',
  },
  {
    match: /etcdserver: no leader/,
    outcome: 'refused',
    code: 'no_leader',
    say: 'has no leader: start enough of its members for a majority',
  },
  {
    match: new RegExp(`${expiredToken}|invalid auth token|revision of auth store is old`),
    outcome: 'token',
    say: 'rejects login tokens that it has just issued: check its clocks and its auth settings',
  },
  {
    match: /authentication failed, invalid user|user name not found/,
    say: 'refuses the password of user USER: correct the etcd user name or password',
  },
  {
    match: /authentication is not enabled/,
    say: 'does not use authentication, but a user name is set: remove the etcd user name and password from the settings, or run "etcdctl auth enable"',
  },
  { match: /user name is empty/, say: 'requires a login: set an etcd user name and password' },
  {
    match: PERMISSION_DENIED,
    say: 'denies user USER access: grant its role readwrite on the prefix /openebs/',
  },
  {
    match: /requested lease not found|Lease .* is expired or revoked/,
    code: 'conflict',
    say: 'rejects this write, because the lease of the write has expired: try again',
  },
  {
    match:
      /too many operations|duplicate key given|request is too large|message larger than max|key is not provided/,
    code: 'invalid_argument',
    say: 'rejects this transaction (CAUSE): make it smaller or split it',
  },
  {
    match: /revision has been compacted/,
    code: 'conflict',
    say: 'no longer has the requested revision of its data, because etcd has compacted it',
  },
  {
    match: /too many requests/,
    outcome: 'refused',
    say: 'is overloaded and refuses requests: try again later',
  },
  {
    match: /certificate|self.signed|unable to verify|\bSSL\b|\bTLS\b|EPROTO|wrong version|altname|alert/i,
    outcome: 'refused',
    say: 'is reachable, but its TLS connection fails (CAUSE): check that CA, client certificate and key belong to this etcd and have not expired',
  },
  {
    match:
      /No connection established|Name resolution failed|Channel closed before call|Failed to connect|already closed/,
    outcome: 'refused',
    say: 'cannot be reached (CAUSE): check that it runs, that this host can reach it and that the scheme (http or https) is right',
  },
  {
    match: /DEADLINE_EXCEEDED|Deadline exceeded/i,
    outcome: 'unknown',
    code: 'deadline_exceeded',
    say: 'did not answer in time: check that it runs and is not overloaded',
  },
  { match: /(?:)/, outcome: 'unknown', say: 'failed (CAUSE): check its log and the network to it' },
];

/** The errors that a single caller handles itself. Source: server/etcdserver/errors.go */
const TEXTS = {
  /** The member has answered, whatever the gRPC status is. */
  from_server: /etcdserver: /,
  /** The gRPC status CANCELLED, DEADLINE_EXCEEDED, INTERNAL or UNAVAILABLE. */
  unavailable_status: /^(?:\w+: )?(?:1|4|13|14) [A-Z_]+:/,
  invalid_token: /invalid auth token/,
  no_space: /space exceeded/,
  compacted: /has been compacted/,
  lease_exists: /lease already exists/,
  learner_behind: /can only promote a learner member which is in sync/,
  not_learner: /can only promote a learner member(?! which is in sync)/,
  member_missing: /member not found|member is already removed/i,
  member_exists: /Peer URLs? already exists|member ID already exist/i,
  /** etcd refuses a change of its members now, but may accept it later. */
  change_postponed: /unhealthy cluster|not enough started members|too many learner|too many members/i,
} as const;

export function etcdReports(error: unknown, code: keyof typeof TEXTS): boolean {
  return TEXTS[code].test(textOf(error));
}

/** Returns the server's own words in an error, for users. */
export function serverTextOf(error: unknown): string {
  return textOf(error).replace(/^.*etcdserver: /s, '');
}

function textOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** Translates any error of etcd3 or gRPC. An AppError is final. */
export function classify(cause: unknown, target: CalledEtcd): EtcdFailure {
  if (cause instanceof AppError) return { outcome: 'final', error: cause };
  const text = textOf(cause);
  const rule = rules.find(({ match }) => match.test(text));
  const { outcome = 'final', code = 'unavailable', say = '' } = rule ?? {};
  const what = say.replace(/CAUSE|USER/, (name) =>
    name === 'USER' ? (target.auth?.username ?? '(none)') : shorten(text),
  );
  const message = `${describeEtcd(target)} ${what}`;
  if (rule?.match === PERMISSION_DENIED) return { outcome, error: new AccessDeniedError(message, { cause }) };
  return { outcome, error: new EtcdError(code, message, { cause }) };
}

/** Names an etcd in a message, by its endpoints. */
export function describeEtcd(target: CalledEtcd): string {
  return `etcd at ${target.endpoints.join(', ')}`;
}

/** gRPC and OpenSSL add their own text around the cause, sometimes on several lines. */
function shorten(text: string): string {
  const inner = /Last error: (?:Error: )?(.*?)(?:\. Resolution note:.*)?$/s.exec(text)?.[1] ?? text;
  return inner
    .replace(/^(?:\w+Error: )?\d+ [A-Z_]+: /, '')
    .replace(/ \(\d{4}-[\d-]+T[\d:.]+Z\)/, '')
    .replace(/^.*:SSL routines:[^:]*:(?:ssl\/tls )?([^:]*):.*$/s, '$1')
    .replace(/; if the root CA is installed locally.*$/s, '')
    .replace(/\s+/g, ' ')
    .trim()
    .slice(0, 200);
}
