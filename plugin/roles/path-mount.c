/*
 * Mounts a volume at a path of the host, over a guard: an empty, immutable directory with the mode 0. A part of openebs-mounter.
 *
 *   path check NAMESPACE PATH       fails unless a guard could be made there. It leaves nothing behind
 *   path guard NAMESPACE PATH       makes a guard of an empty directory, or in place of a missing one
 *   path unguard NAMESPACE PATH     makes an ordinary directory of a guard, and leaves anything else as it is
 *   path bind NAMESPACE PATH PIN    makes a guard, and mounts the plugin's directory PIN on it
 *   path unbind NAMESPACE PATH      unmounts what is there, in all mount namespaces. Programs keep the files that they have open
 *   path copy NAMESPACE PATH TO     mounts what is at PATH, with all mounts below it, also on the directory TO
 *   path detach NAMESPACE PATH      unmounts that, and removes its mountpoint if it can
 *
 * NAMESPACE is the file of the host's mount namespace. No request follows a link in PATH, because a container may have made it.
 */
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/fs.h>
#include <sched.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <unistd.h>
#include "path-mount.h"

static const int DIRECTORY = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC;

/* Opens the directory that has the last name of the path. `takes_nearest`: or else the deepest directory that exists. */
static int open_parent(char *path, const char **last, int takes_nearest)
{
    int directory = open("/", DIRECTORY);
    char *name = path + 1;
    for (char *slash; directory >= 0 && (slash = strchr(name, '/')); name = slash + 1) {
        *slash = 0;
        const int next = openat(directory, name, DIRECTORY);
        if (next < 0 && errno == ENOENT && takes_nearest)
            break;
        if (next >= 0)
            close(directory);
        directory = next;
    }
    *last = name;
    return directory;
}

static int set_immutable(int file, int is_immutable)
{
    int flags = 0;
    if (ioctl(file, FS_IOC_GETFLAGS, &flags) < 0)
        return -1;
    flags = is_immutable ? flags | FS_IMMUTABLE_FL : flags & ~FS_IMMUTABLE_FL;
    return ioctl(file, FS_IOC_SETFLAGS, &flags);
}

static int require_empty(int directory)
{
    DIR *entries = fdopendir(openat(directory, ".", DIRECTORY));
    if (!entries)
        return -1;
    const struct dirent *entry;
    errno = 0;
    while ((entry = readdir(entries)) && (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0)) {
    }
    const int reason = entry ? ENOTEMPTY : errno;
    closedir(entries);
    errno = reason;
    return reason == 0 ? 0 : -1;
}

static int is_guard(int directory)
{
    struct stat found;
    int flags = 0;
    return fstat(directory, &found) == 0 && (found.st_mode & ACCESSPERMS) == 0 && ioctl(directory, FS_IOC_GETFLAGS, &flags) == 0 &&
           (flags & FS_IMMUTABLE_FL) && require_empty(directory) == 0;
}

/* Returns the open guard, or -1. With the mode 0, other users than root get an error, and not an empty list of files. */
static int make_guard(int parent, const char *name)
{
    struct stat found;
    if (mkdirat(parent, name, 0) < 0 && errno != EEXIST)
        return -1;
    const int guard = openat(parent, name, DIRECTORY);
    if (guard < 0 || is_guard(guard))
        return guard;
    if (fstat(guard, &found) < 0 || require_empty(guard) < 0 || fchown(guard, 0, 0) < 0 || fchmod(guard, 0) < 0)
        return -1;
    /* A container may have written since the first check. */
    if (set_immutable(guard, 1) == 0 && require_empty(guard) == 0)
        return fsync(guard) < 0 || fsync(parent) < 0 ? -1 : guard;
    const int reason = errno;
    set_immutable(guard, 0);
    if (fchown(guard, found.st_uid, found.st_gid) == 0)
        fchmod(guard, found.st_mode & ALLPERMS);
    errno = reason;
    return -1;
}

static int unguard(int parent, const char *name)
{
    const int guard = openat(parent, name, DIRECTORY);
    if (guard < 0)
        return errno == ENOENT || errno == ENOTDIR || errno == ELOOP ? 0 : -1;
    return is_guard(guard) ? set_immutable(guard, 0) : 0;
}

/* A container that has mounted a parent has its own copy of the mount. Only the removal of the mountpoint detaches that. */
static int unbind(int parent, const char *name)
{
    if (fchdir(parent) < 0 || umount2(name, MNT_DETACH | UMOUNT_NOFOLLOW) < 0 || unguard(parent, name) < 0)
        return -1;
    unlinkat(parent, name, AT_REMOVEDIR);
    return make_guard(parent, name) < 0 ? -1 : 0;
}

/* As in `unbind`. The mountpoint stays if another mount is still on it. */
static int detach(int parent, const char *name)
{
    if (fchdir(parent) < 0 || umount2(name, MNT_DETACH | UMOUNT_NOFOLLOW) < 0)
        return -1;
    unlinkat(parent, name, AT_REMOVEDIR);
    return 0;
}

/* Tries the flag on a file without a name. */
static int check(int parent)
{
    const int file = openat(parent, ".", O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600);
    return file < 0 || set_immutable(file, 1) < 0 ? -1 : set_immutable(file, 0);
}

/* The copy is private, so that mounts and unmounts do not pass between the host's path and the plugin. */
static int copy_mount(const char *pin)
{
    struct stat here, above;
    char parent[PATH_MAX + 4];
    if (strlen(pin) >= PATH_MAX || unshare(CLONE_NEWNS) < 0 || mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL) < 0)
        return -1;
    if (stat(pin, &here) < 0 || stat(strcat(strcpy(parent, pin), "/.."), &above) < 0)
        return -1;
    /* Otherwise the path would get an empty directory of Docker's disk. */
    errno = ENODEV;
    return here.st_dev == above.st_dev ? -1 : syscall(SYS_open_tree, AT_FDCWD, pin, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC);
}

/* A container must gain no setuid program or device where the host forbids them. Linux has this call since 5.12. */
static int inherit_flags(int copy, int parent)
{
    struct statvfs host;
    if (fstatvfs(parent, &host) < 0)
        return -1;
    struct mount_attr flags = {.attr_set = (host.f_flag & ST_NOSUID ? MOUNT_ATTR_NOSUID : 0) | (host.f_flag & ST_NODEV ? MOUNT_ATTR_NODEV : 0) |
                                           (host.f_flag & ST_NOEXEC ? MOUNT_ATTR_NOEXEC : 0)};
    return flags.attr_set == 0 || syscall(SYS_mount_setattr, copy, "", AT_EMPTY_PATH, &flags, sizeof flags) == 0 || errno == ENOSYS ? 0 : -1;
}

/* Takes the copy from a private namespace. Otherwise an unmount of the original would reach the mounts below the copy. */
static int copy_tree(int host, char *from, const char *to)
{
    char names[PATH_MAX];
    const char *name;
    errno = EINVAL;
    if (*to != '/' || strlen(to) >= sizeof names || unshare(CLONE_NEWNS) < 0 || mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL) < 0)
        return -1;
    const int source = open_parent(from, &name, 0);
    const int flags = OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_RECURSIVE | AT_SYMLINK_NOFOLLOW | AT_NO_AUTOMOUNT;
    const int copy = source < 0 ? -1 : syscall(SYS_open_tree, source, name, flags);
    if (copy < 0 || setns(host, CLONE_NEWNS) < 0)
        return -1;
    const int parent = open_parent(strcpy(names, to), &name, 0);
    const int target = parent < 0 ? -1 : openat(parent, name, O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    return target < 0 || syscall(SYS_move_mount, copy, "", target, "", MOVE_MOUNT_F_EMPTY_PATH | MOVE_MOUNT_T_EMPTY_PATH) < 0 ? -1 : 0;
}

int change_path(const char *verb, const char *namespace, const char *path, const char *other)
{
    char names[PATH_MAX];
    const char *name;
    const int is_bind = strcmp(verb, "bind") == 0, is_check = strcmp(verb, "check") == 0;
    errno = EINVAL;
    if (*path != '/' || strlen(path) >= sizeof names)
        return -1;
    const int host = open(namespace, O_RDONLY | O_CLOEXEC);
    const int copy = is_bind && host >= 0 ? copy_mount(other) : 0;
    if (host < 0 || copy < 0 || setns(host, CLONE_NEWNS) < 0)
        return -1;
    if (strcmp(verb, "copy") == 0)
        return copy_tree(host, strcpy(names, path), other);
    const int parent = open_parent(strcpy(names, path), &name, is_check);
    if (parent < 0)
        return -1;
    if (is_check)
        return check(parent);
    if (strcmp(verb, "unguard") == 0)
        return unguard(parent, name);
    if (strcmp(verb, "unbind") == 0)
        return unbind(parent, name);
    if (strcmp(verb, "detach") == 0)
        return detach(parent, name);
    const int guard = make_guard(parent, name);
    if (guard < 0 || !is_bind)
        return guard < 0 ? -1 : 0;
    if (inherit_flags(copy, parent) < 0)
        return -1;
    return syscall(SYS_move_mount, copy, "", guard, "", MOVE_MOUNT_F_EMPTY_PATH | MOVE_MOUNT_T_EMPTY_PATH) < 0 ? -1 : 0;
}
