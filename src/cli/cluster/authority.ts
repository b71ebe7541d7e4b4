/** `cluster ca`: shows or rotates the certificate authority that all hosts of the cluster trust. */
import type { AuthorityView } from '../../cluster/requests/authority.js';
import { few } from '../../lib/text.js';
import { type Call, type CommandContext, exitCodes, Failure, type Run } from '../command.js';
import { outputOfPlan } from '../consent.js';
import { facts, table } from '../output/table.js';
import { waitFor } from '../wait.js';
import type { TimeoutOption } from './change.js';
import { confirmClusterId, type ConfirmOption } from './confirm.js';
import type { rotatedAuthorityJson } from '../json/cluster.js';
import type { JsonOf } from '../json/shape.js';

interface AuthorityOptions extends ConfirmOption, TimeoutOption {
  readonly rotate: boolean;
}

type Rotation = NonNullable<AuthorityView['rotation']>;

const steps: Readonly<Record<Rotation['step'], string>> = {
  trust: 'step 1 of 3, all hosts start to trust the new authority too',
  issue: 'step 2 of 3, all hosts get certificates from the new authority',
  forget: 'step 3 of 3, all hosts stop trusting the old authority',
};

const ROTATION =
  'This rotates the certificate authority: all hosts of the cluster get new certificates, and the etcd members restart one ' +
  'by one. Existing join tokens become invalid. Until the rotation is complete, anyone who has the private key of the old authority still has access ' +
  'and can read the new key: keep removed hosts switched off, and close ports 23790 to 23792 to machines outside the cluster.';

export const showAuthority: Run<AuthorityOptions, JsonOf<typeof rotatedAuthorityJson>> = async (
  call,
  context,
) => {
  if (call.options.dryRun && !call.options.rotate)
    throw new Failure(exitCodes.usage, '--dry-run needs --rotate');
  if (call.options.dryRun) {
    await context.admin.post('/v1/cluster/ca', { confirm: await confirmed(call, context), isPreview: true });
    return outputOfPlan([ROTATION]);
  }
  const authority = call.options.rotate
    ? await rotate(call, context)
    : await context.admin.get('/v1/cluster/ca');
  return { document: authority, text: textOf(authority) };
};

async function confirmed(call: Call<AuthorityOptions>, context: CommandContext): Promise<string> {
  const { id } = await context.admin.get('/v1/cluster');
  return confirmClusterId(call, context, ROTATION, id);
}

async function rotate(call: Call<AuthorityOptions>, context: CommandContext): Promise<AuthorityView> {
  const confirm = await confirmed(call, context);
  const started = await context.admin.post('/v1/cluster/ca', { confirm });
  const wanted = started.rotation?.fingerprint ?? started.fingerprint;
  return waitFor(context, {
    timeoutMs: call.options.timeout,
    poll: (pollMs) => context.admin.get('/v1/cluster/ca', {}, pollMs),
    missing: ({ fingerprint, rotation }) => {
      if (rotation !== null) return progressOf(rotation);
      return fingerprint === wanted ? null : 'this host has not received the new authority yet';
    },
  });
}

function progressOf({ step, hosts }: Rotation): string {
  const missing = hosts
    .filter(({ done }) => !done)
    .map(({ hostname, problem }) => (problem === null ? hostname : `${hostname} (${problem})`));
  return missing.length === 0 ? steps[step] : `${steps[step]}: waiting for ${few(missing)}`;
}

function textOf({ fingerprint, goodUntil, rotation }: AuthorityView): string {
  const current = [['authority', `SHA-256 ${fingerprint}`] as const, ['valid until', goodUntil] as const];
  if (rotation === null) return facts(current);
  const hosts = rotation.hosts.map(({ hostname, done, problem }) => [
    hostname,
    done ? 'done' : (problem ?? 'not yet'),
  ]);
  const next = [
    ['new authority', `SHA-256 ${rotation.fingerprint}`] as const,
    ['rotating since', rotation.startedAt] as const,
    ['progress', steps[rotation.step]] as const,
  ];
  return `${facts([...current, ...next])}\n${table(['HOST', 'STEP'], hosts)}`;
}
