/** The commands `backup repo ...`. */
import { getIfAnswered } from '../../../admin/client.js';
import type { InputOf } from '../../../admin/contract.js';
import { newSecret } from '../../../lib/secrets.js';
import { forShell } from '../../../lib/text.js';
import type { RepositoryView } from '../repositories/repository-service.js';
import { type CommandContext, exitCodes, Failure, printLines, type Run } from '../../../cli/command.js';
import { requireConsent, type YesOption } from '../../../cli/consent.js';
import { removeEach } from '../../../cli/inspect.js';
import { type ListOptions, listOf } from '../../../cli/output/listing.js';
import { size } from '../../../cli/output/table.js';
import { readLine, readText } from '../../../cli/secret-files.js';
import type { newRepositoryJson, repositoryRowJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';
import type { onlyNameJson, removedJson } from '../../../cli/json/common.js';

/** Longer than the plugin waits for a repository that does not answer. */
const CHANGE_MS = 10 * 60_000;

interface AccessOptions {
  readonly passwordFile: string | undefined;
  readonly user: string | undefined;
  readonly secretFile: string | undefined;
  readonly region: string | undefined;
  readonly caFile: string | undefined;
  readonly sshKey: string | undefined;
  readonly knownHosts: string | undefined;
  readonly limitUpload: number | undefined;
  readonly limitDownload: number | undefined;
}

interface AddOptions extends AccessOptions {
  readonly create: boolean;
}

interface UpdateOptions extends AccessOptions {
  readonly url: string | undefined;
  readonly default: boolean;
}

interface RemoveOptions extends YesOption {
  readonly force: boolean;
}

/** The fields of a request that come from `AccessOptions`. */
type Access = Omit<
  InputOf<'POST', '/v1/repositories'>,
  'name' | 'url' | 'password' | 'creates' | 'isPasswordNew'
> & {
  readonly password: string | undefined;
};

const WARNING =
  'Keep the password and the URL in a safe place outside this cluster. The password is shown only once.\n' +
  'Without it, all backups in this repository are lost.\n';

export const addRepository: Run<AddOptions, JsonOf<typeof newRepositoryJson>> = async (
  { names: [name = '', url = ''], options },
  context,
) => {
  const access = await readAccess(options, context);
  const isGenerated = access.password === undefined;
  const password = access.password ?? newSecret();
  const add = async (creates: boolean) => {
    const body = { ...access, name, url, password, creates, isPasswordNew: isGenerated };
    return (await context.admin.post('/v1/repositories', body, CHANGE_MS)).repository;
  };
  let repository = await add(options.create && !isGenerated);
  if (repository === null && isGenerated) {
    // Prints the password first: the plugin may create the repository even if this command is interrupted.
    const { format = 'table' } = options;
    if (format === 'table') await context.print(`Password: ${password}\n`);
    else if (format !== 'json' && !/\.password\b/i.test(format))
      printLines(context, [`Password: ${password}`]);
    printLines(context, WARNING);
    repository = await add(true);
  }
  if (repository === null) {
    const text = `there is no repository at ${url}: check the URL, or create one with this password with --create`;
    throw new Failure(exitCodes.failed, text);
  }
  if (!repository.isNew) {
    const outcome = repository.isChanged ? 'this host may now use it too' : 'nothing was changed';
    return {
      document: { ...repository, password: undefined },
      text: `${name}\n`,
      notes: [`repository ${name} is added already: ${outcome}`],
    };
  }
  const document = { ...repository, password: isGenerated ? password : undefined };
  const isAlone = (await getIfAnswered(context.admin, '/v1/nodes'))?.nodes.length === 1;
  const notes = [...notesOnKeys(repository), ...(isAlone ? [] : notesForOtherHosts(repository))];
  return { document, text: `${name}\n`, sentence: `added repository ${name}`, notes };
};

/** Creates the repository `backups` in a directory, and prints its password. */
export async function addFirstRepository(context: CommandContext, directory: string): Promise<void> {
  const password = newSecret();
  const body = { name: 'backups', url: directory, password, credentials: {} };
  // This fails for a missing directory, before a password is shown that would be of no use.
  await context.admin.post('/v1/repositories', { ...body, creates: false }, CHANGE_MS);
  await context.print(`Password: ${password}\n`);
  printLines(context, WARNING);
  const creation = { ...body, creates: true, isPasswordNew: true };
  const { repository } = await context.admin.post('/v1/repositories', creation, CHANGE_MS);
  if (repository?.isNew !== true) {
    const text = `somebody has just added repository ${body.name}, with another password: discard this one`;
    throw new Failure(exitCodes.failed, text);
  }
  printLines(context, [`added repository ${body.name}, whose URL is ${directory}`]);
}

function notesOnKeys({ hostKeys }: RepositoryView): string[] {
  if (hostKeys.length === 0) return [];
  return [`The server must have one of these keys from now on: ${hostKeys.join(', ')}`];
}

function notesForOtherHosts({ kind, name, url }: RepositoryView): string[] {
  const allow = `docker openebs backup repo update ${name} --url ${forShell(url)}`;
  if (kind === 'directory')
    return [
      `Each host that stores volumes needs the same directory at ${url}, for example from NFS.`,
      `Run this on each of them, unless you have set CLUSTER_API=on: ${allow}`,
    ];
  return [`Run this on each other host with Compose projects, unless you have set CLUSTER_API=on: ${allow}`];
}

export const updateRepository: Run<UpdateOptions, JsonOf<typeof onlyNameJson>> = async (
  { names: [name = ''], options },
  context,
) => {
  const body = {
    ...(await readAccess(options, context)),
    name,
    url: options.url,
    makesDefault: options.default,
  };
  await context.admin.post('/v1/repositories/update', body, CHANGE_MS);
  return { document: { name }, text: `${name}\n` };
};

export const listRepositories: Run<ListOptions, readonly JsonOf<typeof repositoryRowJson>[]> = async (
  { options },
  { admin },
) => {
  const { repositories } = await admin.get('/v1/repositories');
  const limit = (bytes: number) => (bytes === 0 ? '-' : `${size(bytes)}/s`);
  const rowOf = ({ downloadLimit, isDefault, name, uploadLimit, url }: (typeof repositories)[number]) => [
    name,
    url,
    isDefault ? 'yes' : 'no',
    limit(uploadLimit),
    limit(downloadLimit),
  ];
  const heads = ['NAME', 'URL', 'DEFAULT', 'UPLOAD LIMIT', 'DOWNLOAD LIMIT'];
  const items = repositories.map((one) => ({ ...one, default: one.isDefault ? 'yes' : 'no' }));
  return listOf({ items, heads, rowOf }, options);
};

export const removeRepositories: Run<RemoveOptions, JsonOf<typeof removedJson>> = async (call, context) => {
  const { admin } = context;
  const { repositories } = await admin.get('/v1/repositories');
  const notes: string[] = [];
  const output = await removeEach(call, async (name) => {
    const request = { name, isForced: call.options.force };
    if (!call.options.yes) {
      await admin.post('/v1/repositories/remove', { ...request, isPreview: true });
      printLines(context, [
        `The cluster forgets the password of repository ${name}. Unless you have your own copy, all of its backups are lost.`,
      ]);
      const question = 'Do you have the password, or need none of these backups?';
      await requireConsent(context, call.options, { question, outcome: `repository ${name} stays` });
    }
    await admin.post('/v1/repositories/remove', request);
    const url = repositories.find((one) => one.name === name)?.url;
    if (url !== undefined)
      notes.push(
        `the backups stay in ${url}. To use them again, add it with its password: docker openebs backup repo add`,
      );
  });
  return { ...output, notes: [...notes, ...(output.notes ?? [])] };
};

async function readAccess(options: AccessOptions, context: CommandContext): Promise<Access> {
  if (options.passwordFile === '-' && options.secretFile === '-')
    throw new Failure(
      exitCodes.usage,
      'standard input can give only one secret: put the other one into a file',
    );
  return {
    password: await readLine('--password-file', options.passwordFile, context),
    credentials: {
      user: options.user,
      secret: await readLine('--secret-file', options.secretFile, context),
      sshKey: await readText('--ssh-key', options.sshKey),
    },
    hostKeys: await readText('--known-hosts', options.knownHosts),
    authority: await readText('--ca-file', options.caFile),
    region: options.region,
    uploadLimit: options.limitUpload,
    downloadLimit: options.limitDownload,
  };
}
