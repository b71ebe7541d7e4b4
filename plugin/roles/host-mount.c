/*
 * Copies a mount of the host into the plugin: openebs-mounter copy NAMESPACE SOURCE DESTINATION [FORMER...]
 *
 * NAMESPACE is the file of the host's mount namespace, and SOURCE a directory there. The copy includes all mounts below it. It
 * replaces the mounts at the paths FORMER, which stay if the kernel refuses the copy. It is a slave: where the host shares its mounts,
 * later mounts and unmounts reach the plugin, but none of the plugin reaches the host. src/dataplane/mounts/host-view.ts says why.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/syscall.h>
#include <unistd.h>

static int fail(const char *what, const char *name)
{
    fprintf(stderr, "cannot %s %s: %s\n", what, name, strerror(errno));
    return 1;
}

/* `former` ends with NULL. */
int copy_host_mount(const char *namespace, const char *source, const char *destination, char **former)
{
    const int own = open("/proc/self/ns/mnt", O_RDONLY | O_CLOEXEC);
    const int host = open(namespace, O_RDONLY | O_CLOEXEC);
    if (own < 0 || host < 0 || setns(host, CLONE_NEWNS) < 0)
        return fail("enter", "the mount namespace of the host");
    const int copy = syscall(SYS_open_tree, AT_FDCWD, source, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_RECURSIVE);
    if (copy < 0)
        return fail("copy the mount of", source);
    if (setns(own, CLONE_NEWNS) < 0)
        return fail("return to", "the mount namespace of the plugin");
    for (; *former; former++)
        umount2(*former, MNT_DETACH | UMOUNT_NOFOLLOW);
    if (syscall(SYS_move_mount, copy, "", AT_FDCWD, destination, MOVE_MOUNT_F_EMPTY_PATH) < 0)
        return fail("mount", destination);
    if (mount(NULL, destination, NULL, MS_REC | MS_SLAVE, NULL) < 0)
        return fail("separate", destination);
    return 0;
}
