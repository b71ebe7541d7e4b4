/** All that other services may use of projects. */
export type { ExtensionReport, ProjectExtension } from './extension.js';
export { plugin as projectsPlugin } from './plugin.js';
export type { Projects } from './projects.js';

// The model.
export { type ProjectRecord, successorOf, volumesOf } from './hosts/records.js';
export {
  type Definition,
  definitionShape,
  ownVolumeNames,
  type ProjectObjects,
  type SavedVolume,
} from './model/definition.js';
export { type Deployment, deploymentShape, type Service } from './model/deployment.js';
export type { Manifest } from './model/manifest.js';
export { isProjectName, parseProjectName } from './model/name.js';
export { type Place, placeShape } from './model/place.js';
export type { Project } from './model/project.js';
export { projectStateShape, protectionShape, type Span } from './model/state.js';
export { isOnEveryHost, type Needs, needsOfBackup, needsShape } from './preflight/needs.js';
export type { Blocker } from './preflight/result.js';
export type { ComposeFiles } from './sending/compose-files.js';

// Pure functions of the model.
export { isLinkInBackup, rejectChangedPaths } from './agreed-paths.js';
export { isFailingNow } from './health/faults.js';
export { isBuiltByCompose, notesOnDefinition } from './inspection.js';
export { repositoryOf as imageRepositoryOf, savedImageOf } from './observation.js';
export { inDirectory } from './model/state.js';
export { aboutPlace, describePlace, gapOf, isBackedUpInPlace, mountPathOf } from './places/place.js';
export { hasNoData } from './places/places.js';
export { jobMountOf } from './places/scan.js';
export { MAX_DIRECTORY_BYTES } from './places/small-directories.js';
export { isForProject } from './project-locks.js';
export { PROJECT_UNPROTECT } from './protection/unprotect-kind.js';
export { otherUsersOfTag } from './rollback/neighbours.js';
export { hasFixedAddress } from './sending/subnets.js';
export { afterReturnTo, RECENT_MS } from './snapshots/history.js';

// The disks of this host.
export { findUserDisks } from './places/disks.js';
