/**
 * All that parses the files of a project. A container may have written them, so the plugin runs these
 * functions only in a worker process (`lib/isolated-module.ts`), and imports only their types.
 */
export { referencesOf } from './compose-file.js';
export { filesThatSet, variablesFromShell } from './shell-variables.js';
export { variablesOfEnvFile } from './variables.js';
export { findInGitIndex } from '../protection/git-index.js';
