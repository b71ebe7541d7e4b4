/** What `project ls`, `status` and the dashboard say about the copies of this host. */
import { getIfAnswered } from '../../../admin/client.js';
import type { DashboardPart } from '../../../cli/dashboard/part.js';

export const dashboard: DashboardPart = {
  async readOverview(admin) {
    const { copies = [], host = '' } = (await getIfAnswered(admin, '/v1/copies')) ?? {};
    return {
      unlisted: copies.map(({ name, volumes }) => ({
        host,
        name,
        volumes,
        kind: 'project',
        state: 'stopped',
      })),
      notesOnApplication(application) {
        const isHere = application.kind === 'project' && application.host === host;
        const copy = isHere ? copies.find(({ name }) => name === application.name) : undefined;
        if (copy === undefined) return { facts: { copyOf: null, copiedAt: null } };
        return {
          facts: { copyOf: copy.original, copiedAt: copy.createdAt },
          disabled: { 'project-snapshot': 'a copy has no snapshots' },
          commands: [{ purpose: 'Remove this copy', words: ['project', 'rm', copy.name] }],
        };
      },
    };
  },
};
