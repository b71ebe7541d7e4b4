/** All that the commands of other services may use of projects. Each start of the command loads it. */
export { inCurrentProject, leaveWithMoves, orCurrentProject, projectName } from './commands.js';
export { type ComposeProject, servicesOf, toComposeProject } from './deployment.js';
export { type OpenProject, openProject, SEARCH_TIMEOUT_MS, withProjectHint } from './open-project.js';
export { requireProjectHost } from './page-commands.js';
export { describePlace, mountPathOf } from '../places/place.js';
