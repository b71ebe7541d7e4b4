/** All that other services may use of copies. */
export { directoryItem } from './directory.js';
export { confined } from './isolation/confinement.js';
export { hasOwnProfile } from './isolation/restrictions.js';
export { type CopyRequest, copyRequestShape } from './request.js';
export type { CheckedCopy, CopiesApi, NewCopy } from './copies.js';
export { homeOf, type Origin, type Restoration, treesOfFiles } from './origin.js';
export { allMountsOf } from './plan.js';
export { plugin as copiesPlugin } from './plugin.js';
export { poolForRestoring, restoredPathOf } from './restored.js';
export { awaitSuccess } from './volumes.js';
