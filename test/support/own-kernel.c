/*
 * Lets User-Mode Linux 6.1 run on processors with AMX, such as recent Xeons. own-kernel.ts preloads it.
 *
 * That kernel restores the registers of its processes from a buffer of a fixed size. Linux accepts only the complete state, which is
 * larger with AMX, so the first process dies with "ptrace set fp regs failed". This file adds the missing end.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <elf.h>
#include <stdarg.h>
#include <string.h>
#include <sys/ptrace.h>
#include <sys/types.h>
#include <sys/uio.h>

static long (*real_ptrace)(enum __ptrace_request, ...);

__attribute__((constructor)) static void find_real_ptrace(void) {
  real_ptrace = dlsym(RTLD_NEXT, "ptrace");
}

/* Sets the first registers of the process to `start`, and keeps the others. Returns -1 and sets errno if that fails. */
static long set_start_of_state(pid_t pid, const struct iovec *start) {
  /* Static, because the stacks of the kernel are small. Only one of its threads traces processes. */
  static char state[64 * 1024];
  struct iovec complete = {state, sizeof state};
  if (real_ptrace(PTRACE_GETREGSET, pid, (void *)NT_X86_XSTATE, &complete) < 0) return -1;
  memcpy(state, start->iov_base, start->iov_len < complete.iov_len ? start->iov_len : complete.iov_len);
  return real_ptrace(PTRACE_SETREGSET, pid, (void *)NT_X86_XSTATE, &complete);
}

long ptrace(enum __ptrace_request request, ...) {
  va_list arguments;
  va_start(arguments, request);
  pid_t pid = va_arg(arguments, pid_t);
  void *address = va_arg(arguments, void *);
  void *data = va_arg(arguments, void *);
  va_end(arguments);
  if (request == PTRACE_SETREGSET && address == (void *)NT_X86_XSTATE) return set_start_of_state(pid, data);
  return real_ptrace(request, pid, address, data);
}
