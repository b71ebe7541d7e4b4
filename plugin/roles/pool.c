/*
 * Mounts the pools that the plugin has created, in the mount namespace of the host. So they stay when the plugin ends, and the
 * containers of the roles can use them. A part of openebs-mounter.
 *
 *   openebs-mounter pool mount-image NAMESPACE FILE DIRECTORY
 *   openebs-mounter pool mount-device NAMESPACE DEVICE DIRECTORY
 *   openebs-mounter pool bind NAMESPACE SOURCE DIRECTORY MOUNT... for the setting DATA_DIR
 *   openebs-mounter pool unmount NAMESPACE DIRECTORY
 *   openebs-mounter pool remove-loop NUMBER                     after the unmount of an image
 *   openebs-mounter pool balloon ...                            see pool-balloon.c
 *
 * NAMESPACE is the file of the host's mount namespace, and the other paths are those of the host. The kernel detaches the loop device
 * of an image when nothing has it open or mounted, so a killed process leaves nothing behind.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/loop.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/ioctl.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <unistd.h>
#include "pool-balloon.h"
#include "pool.h"

/*
 * A loop device keeps the setting against discards for its next user. The kernel hands out the lowest free number, so images have
 * high ones.
 */
enum { FIRST_LOOP = 2000, LOOPS = 256, SECTOR_BYTES = 4096, PATH_BYTES = 64 };
/* The kernel detaches a device a moment after its last user has closed it. */
enum { REMOVE_TRIES = 100, REMOVE_PAUSE_MICROSECONDS = 20000 };
static const unsigned long MOUNT_FLAGS = MS_NOSUID | MS_NODEV | MS_NOEXEC | MS_NOATIME;

static int fail(const char *what, const char *name)
{
    fprintf(stderr, "cannot %s %s: %s\n", what, name, strerror(errno));
    return 1;
}

/* Writes the path of the device to `path`. */
static int open_loop(int number, char *path)
{
    snprintf(path, PATH_BYTES, "/dev/loop%d", number);
    return open(path, O_RDWR | O_CLOEXEC);
}

/* Returns the number of the device that has the image already, and leaves it open; or -1. A container may still have its old mount. */
static int find_loop(int image, char *path)
{
    struct stat file;
    struct loop_info64 info;
    if (fstat(image, &file) < 0)
        return -1;
    for (int number = FIRST_LOOP; number < FIRST_LOOP + LOOPS; number++) {
        const int device = open_loop(number, path);
        if (device < 0)
            continue;
        if (ioctl(device, LOOP_GET_STATUS64, &info) == 0 && info.lo_device == file.st_dev && info.lo_inode == file.st_ino)
            return number;
        close(device);
    }
    errno = EBUSY;
    return -1;
}

/* Returns the number of a new device with the image, and leaves it open; or -1. */
static int make_loop(int image, const char *name, char *path, int *open_device)
{
    const int control = open("/dev/loop-control", O_RDWR | O_CLOEXEC);
    if (control < 0)
        return -1;
    for (int number = FIRST_LOOP; number < FIRST_LOOP + LOOPS; number++) {
        if (ioctl(control, LOOP_CTL_ADD, number) < 0 && errno != EEXIST)
            return -1;
        const int device = *open_device = open_loop(number, path);
        if (device >= 0 && configure(device, image, 0, SECTOR_BYTES, name) == 0)
            return number;
        if (errno != EBUSY && errno != ENXIO && errno != ENOENT)
            return -1;
        if (device >= 0)
            close(device);
    }
    return -1;
}

/* A discard, as from the host's weekly fstrim, would give blocks of the image back to the disk below it. */
static int refuse_discards(int number)
{
    char setting[PATH_BYTES];
    snprintf(setting, sizeof setting, "/sys/block/loop%d/queue/discard_max_bytes", number);
    const int file = open(setting, O_WRONLY | O_CLOEXEC);
    return file >= 0 && write(file, "0", 1) == 1 ? 0 : -1;
}

static int remove_loop(int number)
{
    const int control = open("/dev/loop-control", O_RDWR | O_CLOEXEC);
    if (control < 0)
        return fail("open", "/dev/loop-control");
    for (int attempt = 0; attempt < REMOVE_TRIES; attempt++) {
        if (ioctl(control, LOOP_CTL_REMOVE, number) >= 0 || errno == ENODEV)
            return 0;
        usleep(REMOVE_PAUSE_MICROSECONDS);
    }
    return fail("remove", "the loop device");
}

static int mount_image(const char *name, const char *directory)
{
    char path[PATH_BYTES];
    const int is_written = has_writer(name);
    const int image = open(name, O_RDWR | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (image < 0)
        return fail("open", name);
    /* Two loop devices with one image would destroy its file system. So would a mount while xfs_repair works on it. */
    const int is_free = !is_written && flock(image, LOCK_EX | LOCK_NB) == 0;
    int new_device = -1;
    const int number = is_free ? make_loop(image, name, path, &new_device) : find_loop(image, path);
    if (number < 0)
        return fail(is_free ? "attach a loop device to" : "use an image that another program has open,", name);
    if (refuse_discards(number) < 0)
        return fail("turn off discards for", path);
    /* Somebody may have mounted a copy of the image. */
    if (mount(path, directory, "xfs", MOUNT_FLAGS, "nouuid") == 0)
        return 0;
    fail("mount", name);
    /* Otherwise a volume could get the device, which refuses discards. */
    if (is_free && close(new_device) == 0)
        remove_loop(number);
    return 1;
}

/* Moves a mount from the hidden directory, which is the current one, to the same place in the visible one. MS_MOVE refuses shared mounts. */
static int carry_mount(const char *name, const char *directory)
{
    char place[PATH_MAX];
    snprintf(place, sizeof place, "%s/%s", directory, name);
    if (mount(name, place, NULL, MS_BIND | MS_REC, NULL) < 0)
        return fail("mount", place);
    return umount2(name, MNT_DETACH | UMOUNT_NOFOLLOW) < 0 && fail("unmount the hidden", place);
}

/* `carried` names the mounts in the directory, relative to it, and ends with NULL. */
static int bind_directory(const char *source, const char *directory, char **carried)
{
    struct stat found;
    const int hidden = open(directory, O_PATH | O_DIRECTORY | O_CLOEXEC);
    /* Checks the directory that it mounts, because the owner of a parent can replace it at any time. */
    if (hidden < 0 || chdir(source) < 0 || stat(".", &found) < 0)
        return fail("open", hidden < 0 ? directory : source);
    errno = EPERM;
    if (found.st_uid != 0 || (found.st_mode & (S_IRWXG | S_IRWXO)) != 0)
        return fail("mount a directory that others than root can use,", source);
    /* As a slave, so that the mounts of pools do not appear a second time, below the source. Shared, so that they reach the plugin. */
    if (mount(".", directory, NULL, MS_BIND | MS_REC, NULL) < 0 || mount(NULL, directory, NULL, MS_SLAVE | MS_REC, NULL) < 0 ||
        mount(NULL, directory, NULL, MS_SHARED | MS_REC, NULL) < 0 || fchdir(hidden) < 0)
        return fail("mount", source);
    int has_failed = 0;
    for (; *carried; carried++)
        has_failed |= carry_mount(*carried, directory);
    return has_failed;
}

static int enter(const char *namespace)
{
    const int host = open(namespace, O_RDONLY | O_CLOEXEC);
    return host < 0 || setns(host, CLONE_NEWNS) < 0 ? fail("enter", "the mount namespace of the host") : 0;
}

int run_pool_command(int count, char **words)
{
    if (count == 4 && strcmp(words[0], "mount-image") == 0)
        return enter(words[1]) || mount_image(words[2], words[3]);
    if (count == 4 && strcmp(words[0], "mount-device") == 0)
        return enter(words[1]) || (mount(words[2], words[3], "xfs", MOUNT_FLAGS, "") < 0 && fail("mount", words[2]));
    if (count >= 4 && strcmp(words[0], "bind") == 0)
        return enter(words[1]) || bind_directory(words[2], words[3], words + 4);
    if (count == 3 && strcmp(words[0], "unmount") == 0)
        return enter(words[1]) || (umount2(words[2], UMOUNT_NOFOLLOW) < 0 && fail("unmount", words[2]));
    if (count == 2 && strcmp(words[0], "remove-loop") == 0)
        return remove_loop(atoi(words[1]));
    if ((count == 4 || count == 5) && strcmp(words[0], "balloon") == 0)
        return run_pool_balloon(words[1], words[2], words[3], count == 5 ? words[4] : NULL);
    fprintf(stderr, "usage: openebs-mounter pool mount-image|mount-device|bind|unmount|remove-loop|balloon ...\n");
    return 2;
}
