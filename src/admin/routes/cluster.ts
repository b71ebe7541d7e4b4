/** The routes that change the cluster. They only check a request; `ClusterRequests` carries it out. */
import type { Express } from 'express';
import { z } from 'zod';
import { AppError } from '../../errors.js';
import { type VoterCount, voterCounts } from '../../cluster/state/cluster-records.js';
import { get, parametersOf, post } from '../endpoints.js';
import type {
  AuthorityMessage,
  StateBackupsMessage,
  ChangingMessage,
  InitRequest,
  JoinRequest,
  LeaveRequest,
  NewTokenMessage,
  RecoverRequest,
  RotateRequest,
  TeardownMessage,
  TeardownRequest,
  TokenRequest,
  TokensMessage,
} from '../messages.js';

/** Requests about the cluster. They work only if the plugin runs its own etcd. */
export interface ClusterRequests {
  init(request: InitRequest): Promise<ChangingMessage>;
  join(request: JoinRequest): Promise<ChangingMessage>;
  leave(request: LeaveRequest): Promise<ChangingMessage>;
  recover(request: RecoverRequest): Promise<ChangingMessage>;
  teardown(request: TeardownRequest): Promise<TeardownMessage>;
  setVoters(voters: VoterCount): Promise<void>;
  makeStateBackup(): Promise<void>;
  stateBackups(): Promise<StateBackupsMessage['backups']>;
  clusterOfStateBackup(file: string): Promise<string>;
  createToken(request: TokenRequest): Promise<NewTokenMessage>;
  tokens(): Promise<TokensMessage['tokens']>;
  revokeToken(id: string): Promise<void>;
  authority(): Promise<AuthorityMessage>;
  rotateAuthority(request: RotateRequest): Promise<AuthorityMessage>;
}

const voters = z.literal(voterCounts, 'must be 1, 3 or 5');
const confirm = z.string();
const force = z.boolean().default(false);

/** Adds the routes below `/v1/cluster/`. */
export function addClusterRoutes(app: Express, requests: ClusterRequests): void {
  const init = z.strictObject({ advertise: z.string(), voters: voters.optional() });
  post(app, '/v1/cluster/init', init, (body) => requests.init(body));
  const join = z.strictObject({
    token: z.string(),
    advertise: z.string().optional(),
    discovery: z.string().optional(),
  });
  post(app, '/v1/cluster/join', join, (body) => requests.join(body));
  post(app, '/v1/cluster/leave', z.strictObject({ force }), (body) => requests.leave(body));
  const recover = z.strictObject({ backup: z.string().optional(), confirm });
  post(app, '/v1/cluster/recover', recover, (body) => requests.recover(body));
  const down = z.strictObject({ purge: z.boolean().default(false), confirm: confirm.optional(), force });
  post(app, '/v1/cluster/down', down, (body) => requests.teardown(body));
  post(app, '/v1/cluster/voters', z.strictObject({ voters }), async (body) => {
    await requests.setVoters(body.voters);
    return {};
  });
  get(app, '/v1/cluster/ca', () => requests.authority());
  post(app, '/v1/cluster/ca', z.strictObject({ confirm }), (body) => requests.rotateAuthority(body));
  const backups = async () => ({ backups: await requests.stateBackups() }) satisfies StateBackupsMessage;
  get(app, '/v1/cluster/state-backups', backups);
  get(app, '/v1/cluster/state-backups/cluster', async ({ query }) => {
    const { file = '' } = parametersOf(query, ['file']);
    return { id: await requests.clusterOfStateBackup(file) };
  });
  post(app, '/v1/cluster/state-backups', z.unknown(), async () => {
    await requests.makeStateBackup();
    return backups();
  });
  addTokenRoutes(app, requests);
}

function addTokenRoutes(app: Express, requests: ClusterRequests): void {
  const token = z.strictObject({ ttlMs: z.int().optional(), hosts: z.int().optional() });
  post(app, '/v1/cluster/tokens', token, (body): Promise<NewTokenMessage> => requests.createToken(body));
  get(app, '/v1/cluster/tokens', async () => ({ tokens: await requests.tokens() }) satisfies TokensMessage);
  app.delete('/v1/cluster/tokens/:id', async (request, response) => {
    const { id } = request.params;
    // The user may have passed the whole token. The error must not repeat it, because it contains a secret.
    if (!/^[a-z0-9]{8,32}$/.test(id))
      throw new AppError(
        'invalid_argument',
        'this is not the ID of a join token: "docker openebs cluster token ls" lists the IDs',
      );
    await requests.revokeToken(id);
    response.json({});
  });
}
