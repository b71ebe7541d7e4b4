/** All that other services may use of imports. */
export { type ExportPlan, exportPlanShape } from './export.js';
export type { Imports } from './imports.js';
export { describeUnhidden, type KeptOriginal, keptOriginalShape } from './kept-originals.js';
export { isPlainLocal, type LocalNames } from './local-names.js';
export { describeNewPath, describeReaders } from './other-backups.js';
export {
  type ImportPlan,
  importPlanShape,
  recordedImportPlan,
  rejectUnfitOptions,
  localSource,
  type Source,
} from './plan.js';
export { plugin as importsPlugin } from './plugin.js';
export { replacedAmong } from './users.js';
export { withoutSizeLimit } from './volume-size.js';
