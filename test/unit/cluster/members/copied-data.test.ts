import { describe, expect, it } from 'vitest';
import { rejectCopiedData } from '../../../../src/cluster/members/member-identity.js';
import type { Ctx } from '../../../../src/context.js';
import { createHostPaths } from '../../../../src/dataplane/host-paths.js';
import { AppError } from '../../../../src/errors.js';
import { createLog } from '../../../../src/log.js';
import type { Members, Member, MemberStatus } from '../../../../src/cluster/state/members.js';
import { stub } from '../../../support/stub.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const urlOf = (host: number) => `https://10.0.0.${String(host)}:23790`;
const [one, two, three] = [urlOf(1), urlOf(2), urlOf(3)];

interface World {
  /** URL -> ID of the member that answers there. */
  readonly answers: Readonly<Record<string, string>>;
  /** URL of member 1 in the member list; null if there is no majority. */
  readonly listed: string | null;
}

/** Checks the host at 10.0.0.3, which has data of member 1. */
function check({ answers, listed }: World): Promise<void> {
  const away = () => Promise.reject(new AppError('unavailable', 'away'));
  const members = stub<Members>({
    list: () =>
      listed === null
        ? away()
        : Promise.resolve({ clusterId: '77', members: [stub<Member>({ id: '1', clientUrls: [listed] })] }),
    status: (_ctx: Ctx, url: string) => {
      const id = answers[url];
      return id === undefined
        ? away()
        : Promise.resolve(stub<MemberStatus>({ id, leader: id === '5' ? null : '2' }));
    },
  });
  const paths = createHostPaths('/', '/mnt');
  return rejectCopiedData(ctx, { members, paths }, { member: '1', own: three, known: [one, two] });
}

describe('data of an etcd member', () => {
  it('is a copy if the member answers at the known address of another host', async () => {
    await expect(check({ answers: { [one]: '1', [two]: '2' }, listed: null })).rejects.toThrow(
      /is a copy of the data of another host, whose etcd member answers at https:\/\/10\.0\.0\.1:23790/,
    );
  });

  it('is a copy if the member answers at its address in the member list', async () => {
    const other = urlOf(9);
    await expect(check({ answers: { [two]: '2', [other]: '1' }, listed: other })).rejects.toMatchObject({
      code: 'conflict',
    });
  });

  it.each([
    ['only other members answer', { answers: { [two]: '2' }, listed: one }],
    ['no member answers', { answers: {}, listed: null }],
    ['another member answers at the known address', { answers: { [one]: '5' }, listed: null }],
    ['the member list has the address of this host', { answers: { [three]: '1' }, listed: three }],
  ])('belongs to this host if %s', async (_, world) => {
    await expect(check(world)).resolves.toBeUndefined();
  });
});
