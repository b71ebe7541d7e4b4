/** All that other services may use of copies. */
export { aliasesOf, confined, networkOwnerOf, NO_OUTER_DNS } from './isolation/confinement.js';
export { closeBridge, isolatingOptions, type SetSysctl, sysctlWriter } from './isolation/network.js';
export { blockerOf, hasOwnProfile } from './isolation/restrictions.js';
export { type CopyRequest, copyRequestShape } from './request.js';
export type { Copies, NewCopy } from './copies.js';
export { homeOf, type Origin } from './origin.js';
export { plugin as copiesPlugin } from './plugin.js';
