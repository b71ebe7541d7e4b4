/** Connects a command to the host that has a project, and to the host that has its files. */
import type { InputOf } from '../../../admin/contract.js';
import { type AdminClient, adminClientOf, getIfAnswered, type SendCall } from '../../../admin/client.js';
import { type CommandContext, NotFound, type Run } from '../../../cli/command.js';
import type { ProjectView } from '../project-requests.js';

/** A project, and how to reach it. */
export interface OpenProject {
  readonly view: ProjectView;
  /** The name of its host. */
  readonly host: string;
  /** Calls the routes for projects on that host, and all others on this one. */
  readonly admin: AdminClient;
  /** True if its containers are on this host. */
  readonly isHere: boolean;
  /** Calls the routes for projects on the host that has its files. */
  readonly home: AdminClient;
  readonly isHomeHere: boolean;
}

const FORWARDED = /^\/v1\/(projects(\/|$)|project-snapshots$)/;
/** The plugin may ask all hosts for the project. */
export const SEARCH_TIMEOUT_MS = 60_000;

/**
 * Finds a project on any host. One that exists nowhere counts as a project of this host.
 * @param isLocal true if only a project of this host is meant
 */
export async function openProject(
  { admin }: Pick<CommandContext, 'admin'>,
  project: string,
  isLocal = false,
): Promise<OpenProject> {
  const found = await admin.get(
    '/v1/project-hosts/:name',
    { name: project, ...(isLocal && { only: 'here' }) },
    SEARCH_TIMEOUT_MS,
  );
  const adminOf = (node: string) => (node === found.self ? admin : forwardingTo(admin, node));
  const view = await adminOf(found.node).get('/v1/projects/:name', { name: project });
  return {
    view,
    host: found.host,
    admin: adminOf(found.node),
    isHere: found.node === found.self,
    home: adminOf(view.home),
    isHomeHere: view.home === found.self,
  };
}

/** Explains `--project` to a user who has given the name of a project where a command expects a volume. */
export function withProjectHint<Options, Json>(run: Run<Options, Json>): Run<Options, Json> {
  return async (call, context) => {
    const [name] = call.names;
    try {
      return await run(call, context);
    } catch (reason) {
      if (!(reason instanceof NotFound) || name === undefined) throw reason;
      const { projects = [] } = (await getIfAnswered(context.admin, '/v1/project-reports')) ?? {};
      if (!projects.some((project) => project.name === name)) throw reason;
      throw new NotFound([reason.message, `For the Compose project, write: --project ${name}`]);
    }
  };
}

/** Returns a client that calls the routes for projects on this node, and all others on this host. */
export function forwardingTo(admin: AdminClient, node: string): AdminClient {
  // The cast: `adminClientOf` gives the calls their types again.
  const untyped = admin as unknown as Record<
    'get' | 'post' | 'remove',
    (path: string, input: object, timeoutMs?: number) => Promise<unknown>
  >;
  const send: SendCall = ({ method, path, input, timeoutMs }) => {
    if (!FORWARDED.test(path)) return untyped[METHODS[method]](path, input, timeoutMs);
    const request: InputOf<'POST', '/v1/project-requests'> = { node, method, path, input };
    return admin.post('/v1/project-requests', request, timeoutMs);
  };
  return adminClientOf(send);
}

const METHODS = { GET: 'get', POST: 'post', DELETE: 'remove' } as const;
