/* Shares the blocks of a scattered file on XFS in two passes, so that its writers wait only for the second. */
#include <sys/types.h>

/*
 * Makes the empty `draft` share the blocks of `source`, a few at a time. Writers go on meanwhile, so the draft is no valid copy yet.
 * Stops with ECANCELED when the other end of `reports` closes. Both functions return -1 and set errno if they fail.
 */
int make_draft(int source, int draft, off_t size, int reports);

/* Makes `draft` equal to `source`, which nobody may change meanwhile. It shares only the ranges in which they have different blocks. */
int complete_draft(int source, int draft, off_t size);
