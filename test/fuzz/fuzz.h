/*
 * What all fuzzers share. A fuzzer plays the program around one C file of plugin/roles/, and the peers on the network. It makes
 * valid messages, damages them, and checks what the file promises. The sanitizers check each access to memory.
 *
 * usage: FUZZER SEED CASES
 *
 * A run depends only on its seed: clock and random numbers are replaced. The linker sends each call of NAME to a function
 * __wrap_NAME, if the fuzzer has one (support/sanitizers.ts).
 */
#include <stddef.h>
#include <stdint.h>

/* Each fuzzer defines these two. */
void set_up(void);
void run_case(void);

/* Returns a random number from 0 to limit - 1. */
size_t below(size_t limit);
int one_in(size_t times);
void fill(uint8_t *bytes, size_t length);
/* Changes a few bytes, mostly to values at which parsers branch. */
void damage(uint8_t *bytes, size_t length);
/* Returns a copy without a spare byte, so that AddressSanitizer notices a read behind its end. The caller frees it. */
uint8_t *exact_copy(const uint8_t *bytes, size_t length);
/* Sets the length of the data in a header of iSCSI. */
void set_data_length(uint8_t *header, size_t length);
void advance_clock(int64_t milliseconds);
/* Returns an empty file, and puts its path into this variable of the environment. */
int file_in_memory(const char *variable);

/* Ends the run if the promise is broken. */
void require(int holds, const char *promise);
/* Counts an outcome. The run prints the counts, so that the test can check that the input gets far enough. */
void reached(const char *outcome);
