/** The plugin lists no more backups of one repository, because it holds the list in memory. */
export const MAX_BACKUPS = 50_000;
