import { getIfAnswered } from '../../admin/client.js';
import { local, type ServiceStatus } from '../../admin/status/finding.js';

export const status: ServiceStatus = {
  async read({ admin }) {
    const { findings = [] } = (await getIfAnswered(admin, '/v1/networks/faults')) ?? {};
    return { findings: local(findings) };
  },
  taskNames: { networks: 'networks of all hosts' },
};
