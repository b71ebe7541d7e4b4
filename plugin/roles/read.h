/* What read.c and mounter.c share. */

/* Runs `openebs-mounter read WORDS...`. Returns an exit code only if it fails. The list ends with NULL. */
int run_on_image(int count, char **words);
