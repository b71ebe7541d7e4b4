/** All that other services may use of copies. */
export { aliasesOf, confined, networkOwnerOf, NO_OUTER_DNS } from './isolation/confinement.js';
export { closeBridge, isolatingOptions, type SetSysctl, sysctlWriter } from './isolation/network.js';
export { blockerOf, hasOwnProfile } from './isolation/restrictions.js';
export { copyRequestShape } from './admin-routes.js';
export type { Copies, CopyRequest, NewCopy } from './copies.js';
export { homeOf, type Origin } from './origin.js';
export { plugin as copiesPlugin } from './plugin.js';
