/**
 * Calls the URL of a notification, in the form that its service takes. No error contains more of the URL than
 * its host.
 */
import { request as requestHttp } from 'node:http';
import { request as requestHttps } from 'node:https';
import { urlToHttpOptions } from 'node:url';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { formatDuration } from '../../lib/duration.js';
import { openHttp, readText } from '../../lib/http-call.js';
import type { NotificationKind } from './notification-kinds.js';
import { joinLines, plain } from '../../lib/text.js';

/** What a notification says. */
export interface Notice {
  /**
   * - `outage`, `problem`: a problem has begun. With the first, applications are down.
   * - `resolved`: a problem has ended. For healthchecks: all have.
   * - `warning`, `event`, `success`: something has happened that has no end, such as a failover or a backup.
   */
  readonly outcome: 'outage' | 'problem' | 'resolved' | 'warning' | 'event' | 'success' | 'test';
  /** Further fields for a webhook. `event` says what has happened. */
  readonly fields?: Readonly<Record<string, string>>;
  readonly text: string;
}

interface Call {
  readonly url: URL;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string;
}

interface Service {
  /** How many calls in a row stay within its rate limit, if the next ones come 15 s later. */
  readonly maxCalls: number;
  callFor(url: URL, notice: Notice): Call;
  /** True if the service has ignored the call, although its status says success. */
  hasIgnored?(answer: string): boolean;
}

/** The server has said how long the plugin must wait before its next call. */
export class RetryLater extends AppError {
  readonly pauseMs: number;

  constructor(message: string, pauseMs: number) {
    super('unavailable', message);
    this.pauseMs = pauseMs;
  }
}

const TIMEOUT_MS = 10_000;
const MAX_ANSWER_BYTES = 64 * 1024;
/** ntfy turns a message of more than 4,096 bytes into an attachment. */
const MAX_NTFY_BYTES = 4000;
/** Discord rejects more than 2,000 characters. The title and the code block need the rest. */
const MAX_DISCORD_LENGTH = 1960;
const MAX_SLACK_LENGTH = 3900;
const DISCORD_FLAGS = { suppressEmbeds: 4, suppressNotifications: 4096 };
const JSON_BODY = { 'content-type': 'application/json' };

const services: Readonly<Record<NotificationKind, Service>> = {
  discord: {
    maxCalls: 4,
    callFor(url, { outcome, text }) {
      // Without it, Discord also reports success for a message that it has not saved.
      const target = new URL(url);
      target.searchParams.set('wait', 'true');
      // In a code block, no name or command is read as Markdown.
      const block = shortened(text.replaceAll('```', "'''"), MAX_DISCORD_LENGTH);
      const message = {
        content: [titleOf(outcome), '```', block, '```'].join('\n'),
        allowed_mentions: { parse: [] },
        flags:
          DISCORD_FLAGS.suppressEmbeds + (outcome === 'success' ? DISCORD_FLAGS.suppressNotifications : 0),
      };
      return { url: target, headers: JSON_BODY, body: JSON.stringify(message) };
    },
  },
  healthchecks: {
    maxCalls: 1,
    // Only problems change the state of the check.
    callFor(url, { outcome, text }) {
      const suffixes: Partial<Record<Notice['outcome'], string>> = {
        outage: '/fail',
        problem: '/fail',
        resolved: '',
      };
      const target = new URL(url);
      target.pathname = url.pathname.replace(/\/$/, '') + (suffixes[outcome] ?? '/log');
      return { url: target, headers: {}, body: text };
    },
    hasIgnored: (answer) => answer.startsWith('OK ('),
  },
  ntfy: {
    maxCalls: 10,
    callFor(url, { outcome, text }) {
      const urgencies = {
        success: { priority: 'low' },
        outage: { priority: 'urgent', tags: 'rotating_light' },
        problem: { priority: 'high', tags: 'warning' },
        resolved: { tags: 'white_check_mark' },
        warning: { priority: 'high', tags: 'warning' },
        event: {},
        test: {},
      };
      const headers = { title: titleOf(outcome), ...urgencies[outcome] };
      return { url, headers, body: Buffer.from(text).toString('utf8', 0, MAX_NTFY_BYTES) };
    },
  },
  slack: {
    maxCalls: 3,
    callFor(url, { outcome, text }) {
      // Slack reads <...> as a link or a mention, also without Markdown.
      const literal = shortened(text, MAX_SLACK_LENGTH)
        .replaceAll('&', '&amp;')
        .replaceAll('<', '&lt;')
        .replaceAll('>', '&gt;');
      const message = { text: `${titleOf(outcome)}\n${literal}`, mrkdwn: false, unfurl_links: false };
      return { url, headers: JSON_BODY, body: JSON.stringify(message) };
    },
  },
  webhook: {
    maxCalls: 10,
    callFor(url, { fields, outcome, text }) {
      return { url, headers: JSON_BODY, body: JSON.stringify({ event: outcome, ...fields, text }) };
    },
  },
};

function titleOf(outcome: Notice['outcome']): string {
  return outcome === 'event' ? 'openebs' : `openebs: ${outcome}`;
}

/** Cuts out the middle, because the remedy of a problem is at its end. */
export function shortened(text: string, maxLength: number): string {
  if (text.length <= maxLength) return text;
  const half = Math.floor((maxLength - 1) / 2);
  return `${text.slice(0, half)}…${text.slice(-half)}`.toWellFormed();
}

/** Returns how many notices a service gets in one check of the notifier. */
export function maxCallsTo(kind: NotificationKind): number {
  return services[kind].maxCalls;
}

/**
 * Checks the URL of a notification.
 * @throws `invalid_argument`
 */
export function parseNotificationUrl(text: string): URL {
  const url = URL.parse(text.trim());
  if (url !== null && ['http:', 'https:'].includes(url.protocol)) return url;
  throw new AppError('invalid_argument', 'the URL is invalid: it must begin with https:// or http://');
}

/**
 * Sends the notice once.
 * @throws `unavailable` if a later call may succeed; `conflict` if the service rejects it
 */
export async function callService(ctx: Ctx, kind: NotificationKind, url: URL, notice: Notice): Promise<void> {
  const service = services[kind];
  const { status, answer, pauseMs } = await post(ctx, service.callFor(url, escaped(notice)));
  const answered = `${url.host} has answered with status ${String(status)}`;
  if (status >= 500 || status === 429) {
    const text = status === 429 ? `${answered}, because it gets too many calls` : answered;
    throw pauseMs === null ? new AppError('unavailable', text) : new RetryLater(text, pauseMs);
  }
  if (status === 400 && kind === 'webhook')
    throw new AppError(
      'conflict',
      `${answered}: check the URL. For Discord, use "docker openebs notify add discord"`,
    );
  if (status >= 300) throw new AppError('conflict', `${answered}: check the URL`);
  if (service.hasIgnored?.(answer))
    throw new AppError(
      'conflict',
      `${url.host} has ignored the call: check the URL, and the limits of the check`,
    );
}

/** Receivers show the text as it is, and a part of it may come from another host. */
function escaped({ fields = {}, outcome, text }: Notice): Notice {
  const pairs = Object.entries(fields).map(([name, value]) => [name, plain(value)] as const);
  return { outcome, fields: Object.fromEntries(pairs), text: joinLines(text.split('\n')) };
}

interface Answer {
  readonly status: number;
  readonly answer: string;
  /** Null unless the server asks for a pause. */
  readonly pauseMs: number | null;
}

/** The header has seconds, or a date. */
function parseRetryAfter(header = ''): number | null {
  const ms = /^\d+(\.\d+)?$/.test(header) ? Number(header) * 1000 : Date.parse(header) - Date.now();
  return ms > 0 ? ms : null;
}

async function post(ctx: Ctx, { url, headers, body }: Call): Promise<Answer> {
  const { signal } = withDeadline(ctx, TIMEOUT_MS);
  const send = url.protocol === 'https:' ? requestHttps : requestHttp;
  const allHeaders = { 'content-type': 'text/plain; charset=utf-8', 'user-agent': 'openebs', ...headers };
  try {
    const options = { ...urlToHttpOptions(url), method: 'POST', headers: allHeaders, agent: false, signal };
    const response = await openHttp(send, options, body);
    return {
      status: response.statusCode ?? 0,
      answer: await readText(response, 'the answer', MAX_ANSWER_BYTES),
      pauseMs: parseRetryAfter(response.headers['retry-after']),
    };
  } catch (reason) {
    ctx.signal.throwIfAborted();
    // The message of the error may quote the URL.
    const { code = 'invalid answer' } = reason as NodeJS.ErrnoException;
    const cause = signal.aborted ? `no answer within ${formatDuration(TIMEOUT_MS)}` : code;
    throw new AppError('unavailable', `cannot call ${url.host}: ${cause}`);
  }
}
