/** The requests that create and show join tokens. */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { hostPort } from '../../lib/addresses.js';
import { keys } from '../state/keys.js';
import { type JoinTokenRecord, records } from '../state/records.js';
import { fingerprintOf } from '../certificates/authority.js';
import { linkPortOf } from '../members/membership.js';
import type { OwnCluster } from '../own-cluster.js';
import type { TokenOptions } from '../join/tokens.js';
import { formatToken } from '../join/token-text.js';

/** A token names this many hosts, so that it works after some of them have left. */
const MAX_ADDRESSES = 5;

/** A token as users see it, without its secret. */
export type TokenView = Readonly<
  Pick<JoinTokenRecord, 'id' | 'createdAt' | 'expiresAt' | 'joined' | 'hosts'>
>;

/** A token that was just created. Nobody can get its text later. */
export interface NewToken extends TokenView {
  readonly token: string;
}

/**
 * Creates a token that names this host and some others.
 * @throws `conflict` before `cluster init`
 */
export async function createToken(ctx: Ctx, own: OwnCluster, options: TokenOptions): Promise<NewToken> {
  const { advertise } = own.membership();
  if (advertise === null)
    throw new AppError(
      'conflict',
      'no host can join this one yet: run "docker openebs cluster init --advertise ADDRESS" with the address at which other hosts reach this one',
    );
  const { record, secret } = await own.tokens.create(ctx, options);
  const peers = records.peer.decodeAll((await own.state.range(ctx, keys.peers)).entries);
  const others = peers.map(({ clientUrl }) => {
    const { hostname, port } = new URL(clientUrl);
    return `${hostname}:${String(linkPortOf(Number(port)))}`;
  });
  const self = hostPort(advertise, linkPortOf(own.port));
  const addresses = [...new Set([self, ...others])].slice(0, MAX_ADDRESSES);
  const authority = fingerprintOf(own.certificates().authority);
  return { ...viewToken(record), token: formatToken({ addresses, authority, id: record.id, secret }) };
}

/** Describes a token without the hash of its secret. */
export function viewToken({ id, createdAt, expiresAt, joined, hosts }: JoinTokenRecord): TokenView {
  return { id, createdAt, expiresAt, joined, hosts };
}
