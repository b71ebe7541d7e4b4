/*
 * Copies a mount of the host into the plugin: openebs-mounter copy NAMESPACE SOURCE DESTINATION [FORMER...]
 *
 * NAMESPACE is the file of the host's mount namespace, and SOURCE a directory there. The copy includes all mounts below it. It
 * replaces the mounts at the paths FORMER, which stay if the kernel refuses the copy. It is a slave: where the host shares its mounts,
 * later mounts and unmounts reach the plugin, but none of the plugin reaches the host. src/dataplane/mounts/host-view.ts says why.
 *
 * Also looks below the mounts of the host: openebs-mounter cover NAMESPACE FILE IDENTITY
 *
 * IDENTITY is DEVICE:INODE. If the path FILE would lead to that file without some mounts, it prints the mountpoint of the one that
 * lies directly on the file. It prints nothing if the path leads to that file already, or if no mount hides it. One directory in
 * FILE may be a star, which stands for all names.
 */
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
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

/* Returns 1 if the path leads to the file with this identity, 0 if it does not, and -1 if that is unknown. */
static int leads_to(const char *file, const char *identity)
{
    struct stat found;
    char text[64];
    if (lstat(file, &found) < 0)
        return errno == ENOENT || errno == ENOTDIR ? 0 : -1;
    snprintf(text, sizeof text, "%llu:%llu", (unsigned long long)found.st_dev, (unsigned long long)found.st_ino);
    return strcmp(text, identity) == 0;
}

/* Like leads_to, for a path that may have a star. glob(3) is not available to a static program. */
static int any_leads_to(const char *pattern, const char *identity)
{
    char path[PATH_MAX];
    const char *star = strchr(pattern, '*');
    if (!star)
        return leads_to(pattern, identity);
    const int length = (int)(star - pattern);
    snprintf(path, sizeof path, "%.*s", length, pattern);
    DIR *directory = opendir(path);
    if (!directory)
        return errno == ENOENT ? 0 : -1;
    int result = 0;
    for (const struct dirent *entry; result == 0 && (entry = readdir(directory));) {
        snprintf(path, sizeof path, "%.*s%s%s", length, pattern, entry->d_name, star + 1);
        result = leads_to(path, identity);
    }
    closedir(directory);
    return result;
}

/* Unmounts the last mount on the way to the file, and copies its mountpoint. Returns 0 if only the root is left. */
static int remove_last_mount(const char *file, char mountpoint[PATH_MAX])
{
    snprintf(mountpoint, PATH_MAX, "%s", file);
    for (char *slash; (slash = strrchr(mountpoint, '/')); *slash = 0)
        if (umount2(mountpoint, MNT_DETACH) == 0)
            return 1;
    return 0;
}

int print_cover(const char *namespace, const char *file, const char *identity)
{
    char mountpoint[PATH_MAX];
    const int host = open(namespace, O_RDONLY | O_CLOEXEC);
    if (host < 0 || setns(host, CLONE_NEWNS) < 0)
        return fail("enter", "the mount namespace of the host");
    /* From here on, this process has a copy of the host's mounts. Nobody else changes it, and its unmounts reach nobody else. */
    if (unshare(CLONE_NEWNS) < 0 || mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL) < 0)
        return fail("copy", "the mounts of the host");
    const int is_visible = any_leads_to(file, identity);
    if (is_visible != 0)
        return is_visible < 0 ? fail("check", file) : 0;
    while (remove_last_mount(file, mountpoint))
        if (any_leads_to(file, identity) == 1)
            return puts(mountpoint) < 0;
    return 0;
}
