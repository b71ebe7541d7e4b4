import type { ServiceStatus } from '../../admin/status/finding.js';

export const status: ServiceStatus = { taskNames: { moves: 'clean-up after moves' } };
