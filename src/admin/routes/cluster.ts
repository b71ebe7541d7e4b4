/** The routes that change the cluster. They only check a request; `ClusterRequests` carries it out. */
import { z } from 'zod';
import type { ClusterRequests } from '../../cluster/requests/requests.js';
import { voterCounts } from '../../cluster/state/cluster-records.js';
import { AppError } from '../../errors.js';
import { get, post, remove } from '../route.js';

const NO_OWN_ETCD =
  'this command works only if the plugin runs etcd itself, but on this host it runs no etcd now: "docker openebs status" shows the reason';

const voters = z.literal(voterCounts, 'must be 1, 3 or 5');
/** The ID of the cluster. */
const confirm = z.string();
/** The request only checks what would refuse it. */
const isPreview = z.boolean().optional();
const isNetworkTrusted = z.boolean().optional();
const force = z.boolean().default(false);

/** @param requests null if the plugin does not run its own etcd: each route then fails with the reason */
export function clusterRoutes(requests: ClusterRequests | null) {
  const cluster = () => {
    if (requests === null) throw new AppError('conflict', NO_OWN_ETCD);
    return requests;
  };
  const listStateBackups = async () => ({ backups: await cluster().stateBackups() });
  return [
    post('/v1/cluster/init', {
      input: z.strictObject({ advertise: z.string(), voters: voters.optional(), isNetworkTrusted }),
      handle: (input) => cluster().init(input),
    }),
    post('/v1/cluster/join', {
      input: z.strictObject({
        token: z.string(),
        advertise: z.string().optional(),
        discovery: z.string().optional(),
        isNetworkTrusted,
      }),
      handle: (input) => cluster().join(input),
    }),
    post('/v1/cluster/leave', {
      input: z.strictObject({ force, keepsVolumes: z.boolean().optional(), isPreview }),
      handle: (input) => cluster().leave(input),
    }),
    get('/v1/cluster/recover', { handle: () => cluster().recoverySource() }),
    post('/v1/cluster/recover', {
      input: z.strictObject({ backup: z.string().optional(), confirm, isPreview }),
      handle: (input) => cluster().recover(input),
    }),
    // The caller repeats this request to get the progress.
    post('/v1/cluster/down', {
      input: z.strictObject({
        purge: z.boolean().default(false),
        confirm: confirm.optional(),
        force,
        isPreview,
      }),
      handle: (input) => cluster().teardown(input),
    }),
    post('/v1/cluster/voters', {
      input: z.strictObject({ voters }),
      handle: (input) => cluster().setVoters(input.voters),
    }),
    get('/v1/cluster/ca', { isReadOnly: true, handle: () => cluster().authority() }),
    // Starts a rotation, and does not wait for its end.
    post('/v1/cluster/ca', {
      input: z.strictObject({ confirm, isPreview }),
      handle: (input) => cluster().rotateAuthority(input),
    }),
    get('/v1/cluster/state-backups', { isReadOnly: true, handle: listStateBackups }),
    get('/v1/cluster/state-backups/cluster', {
      input: z.strictObject({ file: z.string() }),
      handle: async ({ file }) => ({ id: await cluster().clusterOfStateBackup(file) }),
    }),
    post('/v1/cluster/state-backups', {
      async handle() {
        await cluster().makeStateBackup();
        return listStateBackups();
      },
    }),
    post('/v1/cluster/tokens', {
      input: z.strictObject({ ttlMs: z.int().optional(), hosts: z.int().optional() }),
      handle: (input) => cluster().createToken(input),
    }),
    get('/v1/cluster/tokens', {
      // IDs and times, without the tokens.
      isReadOnly: true,
      handle: async () => ({ tokens: await cluster().tokens() }),
    }),
    remove('/v1/cluster/tokens/:id', {
      input: z.strictObject({ id: z.string() }),
      handle: ({ id }) => cluster().revokeToken(requireTokenId(id)),
    }),
  ];
}

/** The user may have passed the whole token. The error must not repeat it, because it contains a secret. */
function requireTokenId(id: string): string {
  if (/^[a-z0-9]{8,32}$/.test(id)) return id;
  throw new AppError(
    'invalid_argument',
    'this is not the ID of a join token: "docker openebs cluster token ls" lists the IDs',
  );
}
