/** The plugin has its own, shorter limits for a repository that does not answer. */
export const READ_TIMEOUT_MS = 30 * 60_000;
/** The plugin may have to search all hosts for a project, and waits until one has flushed its page cache. */
export const BEGIN_TIMEOUT_MS = 120_000;
/** A large volume over a slow line takes days. */
export const TRANSFER_TIMEOUT_MS = 14 * 24 * 3_600_000;
