/* Linked into each program that the tests build with sanitizers. */

/* The search for leaks needs ptrace, which containers often forbid. The C code of the roles allocates no memory for a request. */
const char *__asan_default_options(void) { return "detect_leaks=0"; }

const char *__ubsan_default_options(void) { return "print_stacktrace=1"; }
