/** The webhooks of Discord and Slack, for a ping server. Each enforces its documented format and rate. */
import { z } from 'zod';
import { parseJson } from '../../src/lib/json.js';
import type { Answer, Ping } from './ping-server.js';

export interface Channel {
  /** What its readers see. */
  readonly messages: string[];
  /** Whom its messages have alerted, such as `@everyone`. */
  readonly mentions: string[];
  readonly answerTo: (call: Ping) => Answer;
}

/** Returns a function that refuses a call if this many were accepted within the last seconds. */
export function rateLimit(now: () => number, most: number, seconds: number): () => Answer | null {
  const accepted: number[] = [];
  return () => {
    const leftMs = (accepted.at(-most) ?? -Infinity) + seconds * 1000 - now();
    if (leftMs > 0)
      return { status: 429, body: '', headers: { 'retry-after': String(Math.ceil(leftMs / 1000)) } };
    accepted.push(now());
    return null;
  };
}

const jsonOf = ({ body, headers }: Ping) =>
  headers['content-type'] === 'application/json' && headers['user-agent'] ? parseJson(body) : undefined;

const discordMessage = z.object({
  content: z.string().min(1).max(2000),
  allowed_mentions: z.object({ parse: z.array(z.enum(['roles', 'users', 'everyone'])) }).optional(),
  flags: z.literal([0, 4, 4096, 4100]).optional(),
});

export function discordChannel(now: () => number): Channel {
  const [messages, mentions]: [string[], string[]] = [[], []];
  const limits = [rateLimit(now, 5, 2), rateLimit(now, 30, 60)];
  const answerTo = (call: Ping): Answer => {
    const refusal = limits.map((limit) => limit()).find(Boolean);
    if (refusal) return refusal;
    const { data } = discordMessage.safeParse(jsonOf(call));
    if (!data?.content.isWellFormed()) return { status: 400, body: '{"code":50006}' };
    messages.push(data.content);
    if (data.allowed_mentions?.parse.includes('everyone') ?? true)
      mentions.push(...(data.content.match(/@everyone|@here/g) ?? []));
    return call.path.includes('wait=true') ? { status: 200, body: '{"id":"1"}' } : { status: 204, body: '' };
  };
  return { messages, mentions, answerTo };
}

/** Slack allows one message a second and short bursts. This one allows no burst at all. */
export function slackChannel(now: () => number): Channel {
  const [messages, mentions]: [string[], string[]] = [[], []];
  const limit = rateLimit(now, 1, 1);
  const answerTo = (call: Ping): Answer => {
    const refusal = limit();
    if (refusal) return refusal;
    const { data } = z.object({ text: z.string().min(1) }).safeParse(jsonOf(call));
    if (!data) return { status: 400, body: 'no_text' };
    const text = data.text.slice(0, 40_000);
    mentions.push(...(text.match(/<[!@]\w+>/g) ?? []));
    const withoutLinks = text.replaceAll(/<[^>]*>/g, '');
    messages.push(withoutLinks.replaceAll('&lt;', '<').replaceAll('&gt;', '>').replaceAll('&amp;', '&'));
    return { status: 200, body: 'ok' };
  };
  return { messages, mentions, answerTo };
}
