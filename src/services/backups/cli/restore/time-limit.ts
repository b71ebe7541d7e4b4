/** The plugin has its own, shorter limits for a repository that does not answer. */
export const READ_TIMEOUT_MS = 30 * 60_000;
