/** Tells the plan of `project protect` what a failover means for the clients of a project. */
import type { Ctx } from '../../../context.js';
import { isOwnContainer } from '../../../docker/container-labels.js';
import { few } from '../../../lib/text.js';
import type { ExtensionReport } from '../../projects/front.js';
import type { FailoverDeps } from '../deps.js';
import { OPTION } from '../project-extension.js';

/** Names the clients on this host. Those of other hosts are named by `status` if they do not come back. */
export async function describeClients(
  ctx: Ctx,
  { engine, projects }: FailoverDeps,
  project: string,
  options: Readonly<Record<string, string>>,
): Promise<ExtensionReport['facts']> {
  if (options[OPTION] !== 'true') return [];
  const { containers, networks } = await projects.observe(ctx, project);
  const others = (await engine.list(ctx, 'containers', { status: ['running'] })).filter(
    (one) => !isOwnContainer(one) && !containers.some(({ id }) => id === one.Id),
  );
  return networks.flatMap(({ name, spec }): ExtensionReport['facts'] => {
    const clients = others
      .filter(({ NetworkSettings }) => name in NetworkSettings.Networks)
      .map(({ Names }) => Names[0]?.slice(1) ?? '');
    if (spec.Driver === 'overlay') {
      const who = clients.length > 0 ? `${few(clients)} and other containers` : 'containers';
      const text =
        `after a failover, ${who} in network ${name} get an error in their connections to ${project}, and nginx and HAProxy are reloaded. ` +
        'Another program that resolves names only once needs "docker restart": "docker openebs status" names it';
      return [['clients', text]];
    }
    if (spec.Driver !== 'bridge' || clients.length === 0) return [];
    const text =
      `${few(clients)} can reach ${project} only on this host, through network ${name}. ` +
      `Let them fail over too, or run "docker openebs network create ${name}"`;
    return [['clients', text]];
  });
}
