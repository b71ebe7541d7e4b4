/* What confine.c shares with read.c and mounter.c. */

/* Gives up a capability, also for the programs that this one starts. Needs CAP_SETPCAP. */
int drop_capability(int capability);

/* Runs `openebs-mounter confine PROGRAM...`. Returns an exit code only if it fails. The list ends with NULL. */
int run_confined(char **command);
