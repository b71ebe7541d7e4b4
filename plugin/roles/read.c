/*
 * Runs a program that reads the files of a private copy of a volume at /data (src/services/backups/restic/image.ts).
 *
 * Usage: openebs-mounter read IMAGE PROGRAM [ARGUMENT...]
 *        openebs-mounter read --each NAME IMAGE [NAME IMAGE]... -- PROGRAM [ARGUMENT...]
 *
 * IMAGE is FILE SECTOR-BYTES TYPE formatted|unformatted OWNER. With --each, each image is at /data/NAME.
 *
 * FILE is a path, or loop:NUMBER:NAME for the device that `openebs-mounter expose FILE NAME` has made in another job.
 *
 * It is for a container of its own. The mount exists only there, and the kernel removes the loop device after its last user. So both
 * end with the container, however that ends. The container may open all loop devices of the host, but the program cannot: it gets no
 * file of a device, and not the capability to make one.
 *
 * The file system is mounted read-only, but its device is writable: the kernel must replay the journal of a volume that has crashed.
 * Only a FILE on a read-only mount stays as it is. That is a snapshot, whose file system was frozen, so it needs no journal.
 * A volume that no container has used yet has no directory `data`, and perhaps no file system. Then /data is an empty directory with
 * OWNER, which has the form uid=0,gid=0,mode=755.
 */
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/capability.h>
#include <linux/loop.h>
#include <linux/major.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/sysmacros.h>
#include <unistd.h>
#include "confine.h"
#include "pool.h"
#include "read.h"

enum { FILE_WORD, SECTOR_WORD, TYPE_WORD, STATE_WORD, OWNER_WORD, IMAGE_WORDS };
/* restic has no such exit code. */
enum { CANNOT_MOUNT = 120 };
enum { LOOP_CONTROL_MINOR = 237, TRIES = 100, PATH_BYTES = 64, MIN_SECTOR_BYTES = 512 };
/* Covers the superblocks of the usual file systems. */
enum { HEAD_BYTES = 128 * 1024 };
static const unsigned long MOUNT_FLAGS = MS_RDONLY | MS_NOSUID | MS_NODEV | MS_NOEXEC;

static int fail(const char *what)
{
    fprintf(stderr, "cannot %s: %s\n", what, strerror(errno));
    return -1;
}

/* The container has its own /dev, without the devices of the host. */
static int open_device(const char *path, mode_t type, dev_t number)
{
    if (mknod(path, type | 0600, number) < 0 && errno != EEXIST)
        return -1;
    return open(path, O_RDWR | O_CLOEXEC);
}

/* The minor number differs from the number in the name if the host allows partitions on loop devices. */
static int open_loop(int number, char *path)
{
    unsigned int minor_number;
    snprintf(path, PATH_BYTES, "/sys/block/loop%d/dev", number);
    FILE *numbers = fopen(path, "re");
    if (!numbers)
        return -1;
    const int found = fscanf(numbers, "%*u:%u", &minor_number);
    fclose(numbers);
    snprintf(path, PATH_BYTES, "/dev/loop%d", number);
    return found == 1 ? open_device(path, S_IFBLK, makedev(LOOP_MAJOR, minor_number)) : -1;
}

/* Writes the path of the new device. It stays open until the program starts. */
static int attach(int file, int sector_bytes, const char *name, char *path)
{
    const int control = open_device("/dev/loop-control", S_IFCHR, makedev(MISC_MAJOR, LOOP_CONTROL_MINOR));
    for (int attempt = 0; control >= 0 && attempt < TRIES; attempt++) {
        const int number = ioctl(control, LOOP_CTL_GET_FREE);
        if (number < 0)
            break;
        const int device = open_loop(number, path);
        if (device >= 0 && configure(device, file, 0, sector_bytes, name) == 0)
            return 0;
        /* Another program has taken the device: try the next one. */
        if (errno != EBUSY && errno != ENXIO && errno != ENOENT)
            break;
        if (device >= 0)
            close(device);
        usleep(1000);
    }
    return fail("attach a loop device");
}

int expose_file(const char *path, const char *name)
{
    char device[PATH_BYTES];
    const int file = open(path, O_RDWR | O_CLOEXEC);
    if (file < 0)
        fail("open the image");
    if (file < 0 || attach(file, MIN_SECTOR_BYTES, name, device) < 0)
        return 1;
    dprintf(STDOUT_FILENO, "%s\n", device + strlen("/dev/loop"));
    for (;;)
        pause();
}

/* If the job of an exposed device has died, its number may belong to another volume now. Only the name proves that it does not. */
static int open_copy(const char *word, int is_read_only)
{
    char path[PATH_BYTES];
    struct loop_info64 info;
    int number, name_at = 0;
    if (sscanf(word, "loop:%d:%n", &number, &name_at) != 1 || name_at == 0)
        return open(word, (is_read_only ? O_RDONLY : O_RDWR) | O_NOFOLLOW | O_CLOEXEC);
    const int device = open_loop(number, path);
    if (device < 0 || ioctl(device, LOOP_GET_STATUS64, &info) < 0)
        return -1;
    errno = ENXIO;
    return strncmp((const char *)info.lo_file_name, word + name_at, sizeof info.lo_file_name) == 0 ? device : -1;
}

static int is_blank(int file)
{
    static const char zeros[HEAD_BYTES];
    static char head[HEAD_BYTES];
    return pread(file, head, sizeof head, 0) == sizeof head && memcmp(head, zeros, sizeof head) == 0;
}

static int mount_empty(const char *owner, const char *target)
{
    return mount("none", target, "tmpfs", MOUNT_FLAGS, owner) < 0 ? fail("make an empty directory") : 0;
}

/* A link could lead to the secrets of this container. */
static int expose_data(const char *owner, const char *target)
{
    struct stat found;
    if (lstat("/mnt/data", &found) < 0)
        return errno == ENOENT ? mount_empty(owner, target) : fail("read its root directory");
    errno = ENOTDIR;
    if (!S_ISDIR(found.st_mode) || mount("/mnt/data", target, NULL, MS_BIND, NULL) < 0)
        return fail("open its directory \"data\"");
    return 0;
}

/* Each image covers the one before it at /mnt. */
static int mount_image(char **words, const char *target)
{
    char device[PATH_BYTES];
    const char *type = words[TYPE_WORD];
    struct statvfs disk;
    const int is_read_only = statvfs(words[FILE_WORD], &disk) == 0 && (disk.f_flag & ST_RDONLY);
    const int file = open_copy(words[FILE_WORD], is_read_only);
    if (file < 0)
        return fail("open its file");
    if (strcmp(words[STATE_WORD], "unformatted") == 0 && is_blank(file))
        return mount_empty(words[OWNER_WORD], target);
    if (attach(file, atoi(words[SECTOR_WORD]), "openebs-backup", device) < 0)
        return -1;
    /* The origin may be mounted on this host, with the same UUID. */
    char options[PATH_BYTES];
    snprintf(options, sizeof options, "%s%s", strcmp(type, "xfs") == 0 ? "nouuid," : "", is_read_only ? "norecovery" : "");
    if (mount(device, "/mnt", type, MOUNT_FLAGS, options) < 0)
        return fail("mount its file system");
    return expose_data(words[OWNER_WORD], target);
}

/* Returns the number of words before the program, or -1. */
static int mount_each(int count, char **words)
{
    if (mount("none", "/data", "tmpfs", MOUNT_FLAGS & ~MS_RDONLY, "mode=755") < 0)
        return fail("make a directory for the images");
    int at = 1;
    for (; at + IMAGE_WORDS < count && strcmp(words[at], "--") != 0; at += 1 + IMAGE_WORDS) {
        char target[PATH_MAX];
        snprintf(target, sizeof target, "/data/%s", words[at]);
        if (mkdir(target, 0700) < 0)
            return fail("make a directory for an image");
        if (mount_image(words + at + 1, target) < 0)
            return -1;
    }
    errno = EINVAL;
    return at + 1 < count && strcmp(words[at], "--") == 0 ? at + 1 : fail("find the program");
}

static int give_up_devices(void)
{
    DIR *devices = opendir("/dev");
    int result = devices ? drop_capability(CAP_MKNOD) : -1;
    for (const struct dirent *entry; result == 0 && (entry = readdir(devices));)
        if (strncmp(entry->d_name, "loop", strlen("loop")) == 0)
            result = unlinkat(dirfd(devices), entry->d_name, 0);
    return result < 0 ? fail("give up the loop devices") : 0;
}

int run_on_image(int count, char **words)
{
    if (count <= IMAGE_WORDS)
        return 2;
    int program = IMAGE_WORDS;
    if (strcmp(words[0], "--each") == 0)
        program = mount_each(count, words);
    else if (mount_image(words, "/data") < 0)
        program = -1;
    if (program < 0 || give_up_devices() < 0)
        return CANNOT_MOUNT;
    execvp(words[program], words + program);
    fail("start the program");
    return CANNOT_MOUNT;
}
