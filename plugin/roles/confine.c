/*
 * Runs a program that keeps CAP_SYS_ADMIN only for the extended attributes `trusted.*` (src/services/backups/restic/commands.ts).
 *
 * Usage: openebs-mounter confine PROGRAM [ARGUMENT...]
 *
 * restic and ssh read what a server sends. With all that the capability allows, a defect in them would give that server the host. So a
 * filter refuses the system calls that Docker's own filter admits only with the capability, and the requests to file systems and devices.
 *
 * The other processes of the container have no such filter. The program lacks their CAP_SETPCAP, so it may not trace them.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <linux/audit.h>
#include <linux/capability.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sched.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>
#include "confine.h"

#if defined(__x86_64__)
#define ARCHITECTURE AUDIT_ARCH_X86_64
#elif defined(__aarch64__)
#define ARCHITECTURE AUDIT_ARCH_AARCH64
#endif

/* restic has no such exit code. */
enum { CANNOT_CONFINE = 121 };

#define NEW_NAMESPACES (CLONE_NEWNS | CLONE_NEWCGROUP | CLONE_NEWUTS | CLONE_NEWIPC | CLONE_NEWUSER | CLONE_NEWPID | CLONE_NEWNET)

#define LOAD(field) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field))
#define ALLOW BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW)
#define REFUSE(error) BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | (error))
/* Skips this many statements unless the loaded value passes the test. */
#define ONLY_IF(test, value, statements) BPF_JUMP(BPF_JMP | (test) | BPF_K, value, 0, statements)
#define REFUSE_CALL(name) ONLY_IF(BPF_JEQ, SYS_##name, 1), REFUSE(EPERM)

static struct sock_filter rules[] = {
    LOAD(arch),
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, ARCHITECTURE, 1, 0),
    REFUSE(ENOSYS),
    LOAD(nr),
    /* Linux 5.2 and later ones have added more ways to mount. Programs do without all calls that are so new. */
    ONLY_IF(BPF_JGE, SYS_open_tree, 1), REFUSE(ENOSYS),
    REFUSE_CALL(mount),
    REFUSE_CALL(umount2),
    REFUSE_CALL(pivot_root),
    REFUSE_CALL(unshare),
    REFUSE_CALL(setns),
    REFUSE_CALL(bpf),
    REFUSE_CALL(perf_event_open),
    REFUSE_CALL(fanotify_init),
    REFUSE_CALL(lookup_dcookie),
    REFUSE_CALL(quotactl),
    REFUSE_CALL(swapon),
    REFUSE_CALL(swapoff),
    REFUSE_CALL(syslog),
    REFUSE_CALL(sethostname),
    REFUSE_CALL(setdomainname),
    ONLY_IF(BPF_JEQ, SYS_clone, 4), LOAD(args[0]), ONLY_IF(BPF_JSET, NEW_NAMESPACES, 1), REFUSE(EPERM), ALLOW,
    ONLY_IF(BPF_JEQ, SYS_madvise, 4), LOAD(args[2]), ONLY_IF(BPF_JGE, MADV_HWPOISON, 1), REFUSE(EINVAL), ALLOW,
    /* The resolver of libc needs FIONREAD. With other requests, xfs would open any file of the disk, for example. */
    ONLY_IF(BPF_JEQ, SYS_ioctl, 4), LOAD(args[1]), ONLY_IF(BPF_JEQ, FIONREAD, 1), ALLOW, REFUSE(ENOTTY),
    ALLOW,
};

int drop_capability(int capability)
{
    struct __user_cap_header_struct header = {.version = _LINUX_CAPABILITY_VERSION_3};
    struct __user_cap_data_struct sets[_LINUX_CAPABILITY_U32S_3];
    if (prctl(PR_CAPBSET_DROP, capability, 0, 0, 0) < 0 || syscall(SYS_capget, &header, sets) < 0)
        return -1;
    struct __user_cap_data_struct *set = &sets[CAP_TO_INDEX(capability)];
    set->effective &= ~CAP_TO_MASK(capability);
    set->permitted &= ~CAP_TO_MASK(capability);
    set->inheritable &= ~CAP_TO_MASK(capability);
    return syscall(SYS_capset, &header, sets);
}

int run_confined(char **command)
{
    const struct sock_fprog filter = {.len = sizeof rules / sizeof *rules, .filter = rules};
    if (drop_capability(CAP_SETPCAP) == 0 && prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter) == 0)
        execvp(command[0], command);
    fprintf(stderr, "cannot start %s with fewer rights: %s\n", command[0], strerror(errno));
    return CANNOT_CONFINE;
}
