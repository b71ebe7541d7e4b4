/*
 * Returns a second descriptor of a backing file on xfs, whose writes leave the time of the file alone. Returns the given one if that
 * is impossible, as on other file systems. Needs CAP_SYS_ADMIN.
 */
int reopen_untimed(int file, const char *name);

/* Sets the modification time of a file to now, if it has this identity (DEVICE:INODE). Returns -1 and sets errno if it fails. */
int renew_time(const char *name, const char *identity);
