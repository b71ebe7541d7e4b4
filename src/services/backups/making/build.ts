/** Puts the parts together that make backups. */
import type { Ctx } from '../../../context.js';
import type { OperationKind } from '../../../operations/operation.js';
import { BackupService } from './backup-service.js';
import type { BackupDeps } from '../deps.js';
import { manualBackupKind, scheduledBackupKind } from './kinds.js';
import { serveLabeledContainers } from './labeled-containers.js';
import { ScheduledBackups } from './scheduled-backups.js';
import { BackupSchedules } from './schedules.js';
import { serveUploads } from './upload.js';

export interface Making {
  readonly service: BackupService;
  readonly schedules: BackupSchedules;
  /** For the runner. */
  readonly kinds: readonly OperationKind[];
}

/** Serves the requests of other hosts until `life` aborts. */
export function startMaking(life: Ctx, deps: BackupDeps): Making {
  const [manual, scheduled] = [manualBackupKind(deps), scheduledBackupKind(deps)];
  serveLabeledContainers(life, deps);
  serveUploads(life, deps);
  const backups = new ScheduledBackups(deps, scheduled);
  backups.serve(life);
  return {
    service: new BackupService(life, deps, manual),
    schedules: new BackupSchedules(deps, backups),
    kinds: [manual, scheduled],
  };
}
