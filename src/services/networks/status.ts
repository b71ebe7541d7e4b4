import type { ServiceStatus } from '../../admin/status/finding.js';

export const status: ServiceStatus = { taskNames: { networks: 'networks of all hosts' } };
