/** Creates, lists and revokes join tokens. */
import type { InputOf } from '../../admin/contract.js';
import type { NewToken } from '../../cluster/requests/tokens.js';
import type { CommandContext, Run } from '../command.js';
import { type ForceOption, removeEach } from '../inspect.js';
import { type ListOptions, listOf } from '../output/listing.js';
import { printLines } from '../command.js';
import type { newTokenJson, tokenRowJson } from '../json/cluster.js';
import type { JsonOf } from '../json/shape.js';
import type { removedJson } from '../json/common.js';

interface CreateOptions {
  readonly hosts: number | undefined;
  /** In milliseconds. */
  readonly ttl: number | undefined;
  readonly quiet: boolean;
}

export const createToken: Run<CreateOptions, JsonOf<typeof newTokenJson>> = async (call, context) => {
  const created = await requestToken(context, {
    ttlMs: call.options.ttl,
    hosts: call.options.hosts,
  });
  return {
    document: created,
    text: call.options.quiet ? `${created.token}\n` : invite(context, created),
  };
};

export const listTokens: Run<ListOptions, readonly JsonOf<typeof tokenRowJson>[]> = async (call, context) => {
  const { tokens } = await context.admin.get('/v1/cluster/tokens');
  const heads = ['TOKEN', 'CREATED', 'EXPIRES', 'JOINED'];
  const rowOf = ({ id, createdAt, expiresAt, joined, hosts }: (typeof tokens)[number]) => [
    id,
    createdAt,
    expiresAt,
    `${String(joined)} of ${String(hosts)}`,
  ];
  const items = tokens.map((one) => ({
    ...one,
    token: one.id,
    created: one.createdAt,
    expires: one.expiresAt,
  }));
  return listOf({ items, heads, rowOf }, call.options);
};

export const revokeTokens: Run<ForceOption, JsonOf<typeof removedJson>> = (call, { admin }) =>
  removeEach(call, (id) => admin.remove('/v1/cluster/tokens/:id', { id }));

export function requestToken(
  { admin }: CommandContext,
  request: InputOf<'POST', '/v1/cluster/tokens'>,
): Promise<NewToken> {
  return admin.post('/v1/cluster/tokens', request);
}

/**
 * Explains how to join, on standard error, and returns the lines to show below that. The command and the
 * token are on separate lines, because other users can see the arguments of a command in the list of
 * processes. If both lines are pasted into a terminal, the command reads the token.
 */
export function invite(
  context: CommandContext,
  { id, token, expiresAt, hosts }: NewToken,
  clusterApi = false,
): string {
  const who = hosts === 1 ? 'One more host' : `${String(hosts)} new hosts`;
  const how = 'On a new host, run the first line as root, then paste the second line, the secret token';
  printLines(context, [`${who} can join until ${expiresAt} (token ID ${id}).`, `${how}:`, '']);
  return `docker openebs cluster join ${clusterApi ? '--cluster-api ' : ''}-\n${token}\n`;
}
