/* What read.c and mounter.c share. */

/* Runs `openebs-mounter read WORDS...`. Returns an exit code only if it fails. The list ends with NULL. */
int run_on_image(int count, char **words);

/* Attaches a loop device with this name to a file, prints its number, and keeps it until the process is killed. */
int expose_file(const char *path, const char *name);
