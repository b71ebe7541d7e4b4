/*
 * Attaches, mounts and unmounts volumes for the plugin. Usage: openebs-mounter SOCKET
 *                                                              openebs-mounter hold [DEVICE TYPE OPTIONS [BYTES]]
 *                                                              openebs-mounter write|sync
 *                                                              openebs-mounter duplicate MODE LEAST RESERVE | erase (see copy.h)
 *                                                              openebs-mounter defragment EXTENTS MOST RESERVE (see defragment.h)
 *                                                              openebs-mounter send final|live BYTES (see transfer.h)
 *                                                              openebs-mounter receive thick|thin BYTES RESERVE
 *                                                              openebs-mounter freeze (see freeze.c)
 *                                                              openebs-mounter grow DIRECTORY ST_DEV BYTES (see grow.h)
 *                                                              openebs-mounter balloon FILE BYTES
 *                                                              openebs-mounter find-data FILE
 *                                                              openebs-mounter copy|cover ... (see host-mount.c)
 *                                                              openebs-mounter pool ... (see pool.c)
 *                                                              openebs-mounter read ... (see read.c)
 *                                                              openebs-mounter confine ... (see confine.c)
 *                                                              openebs-mounter idle (see src/operations/suspension/pins.ts)
 *
 * Node is slow to start a program, because the kernel first copies the page tables of the large process. This program
 * is small. It serves each connection in its own process, so a disk that does not answer does not delay other requests. It ends
 * when its standard input is closed.
 *
 * A connection carries one request: the number of fields (one byte), then the fields, each with a zero byte at its end.
 *   attach FILE BYTES SECTOR              creates a block device for a volume's file of at least this size, with sectors of SECTOR
 *                                         bytes, and answers with its path
 *   grow-file FILE BYTES                  see grow.h
 *   trim-file FILE                        see grow.h
 *   renew-time FILE IDENTITY              see file-time.h
 *   grow-device DEVICE                    see grow.h
 *   count-blocks FILE                     answers with its written, unwritten and shared bytes (sharing.h)
 *   unshare-single-blocks FILE            see sharing.h
 *   cut DEVICE IDENTITY                   lets all reads and writes of a loop device fail, if it still uses that file (see `file`)
 *   abandon DEVICE IDENTITY               the same, and the device no longer counts as that of a volume (direct-access.ts)
 *   mount DEVICE DIRECTORY TYPE OPTIONS
 *   publish STAGING PIN DIRECTORY         binds `data` of STAGING to PIN, then moves STAGING to DIRECTORY (mountpoints.ts)
 *   guard FILE                            like attach, but the device is read-only and has only the first block (other-devices.ts)
 *   unmount DIRECTORY SOCKET KEEPER PIN   answers when all data is on the device. Unmounts PIN too, unless that field is empty
 *   flush DIRECTORY SOCKET KEEPER         lets one of these containers write to the file system and sync it. Answers like `try`
 *   prefetch DIRECTORY SOCKET WHAT        lets the initiator read WHAT into the kernel's cache: `balloon`, unless it is there, or `all`
 *                                         that the plugin reads of the file system. Answers like `try`
 *   try DIRECTORY write|sync KEEPER       lets the keeper write to the directory, and answers afterwards: with "done", or at once with
 *                                         "busy" if its last write still waits, or with "absent"
 *   delegate KEEPER JOB DIRECTORY [FILE]  passes this connection, the open directory and the open file to the keeper, for a job of
 *                                         copy.h or transfer.h, which say how it answers. Without a keeper, the connection just ends
 *   measure FILE                          answers with the bytes of data and the number of extents of a file
 *   can-share DIRECTORY                   answers with "yes" if files can share blocks there
 *   lock FILE                             takes the lock of a writer until the connection ends, and answers with the device and inode
 *                                         numbers of the file
 *   freeze DIRECTORY SOCKET KEEPER MARKER passes the connection on to one of these containers, which continues as in freeze.c
 *   thaw MARKER DEVICE TYPE               see freeze.h
 *   watch                                 see watcher.c
 *   mounts TABLE                          see watcher.c
 *   file DEVICE                           answers with the device and inode numbers of the file that a loop device uses, and with
 *                                         the name that the file's directory had at `attach`: the ID of the volume
 *   read DEVICE                           answers with the first bytes of the device, in hexadecimal
 *   shutdown DIRECTORY sync|drop          ends the file system that is mounted there: even reads of cached files fail then. With
 *                                         `sync` it first writes all changes to the device
 *   path VERB NAMESPACE PATH PIN          see path-mount.c
 * The answer is one line: "0 RESULT" or "1 REASON". Instead of 1 it has 3 if another program has locked the file, 4 if the file cannot
 * be opened for writing, and 5 if the host has no loop devices.
 *
 * losetup would open the file itself, without a lock. This program locks the open file exclusively (flock) and passes it to the
 * loop device. The kernel keeps the lock while the device exists, even if this program and the plugin are killed. tgtd needs
 * the same lock (Target.pm), so a volume never has two writers.
 *
 * The kernel removes the device when its last user closes it. This program keeps it open until the connection ends, and the
 * plugin opens it before that.
 *
 * While a disk or its host does not answer, the kernel blocks a process that mounts or unmounts the device. Not even SIGKILL ends
 * it, and the plugin could neither stop nor start again. So another container makes the first mount and the last unmount:
 * `hold` runs there (Role.pm), until its standard input is closed. With arguments it mounts the file system for itself.
 * Otherwise it receives a copy of the plugin's mount: SOCKET is the control socket of a container that can keep it.
 * KEEPER is the socket of the one that does so for all volumes that this host stores (Keeper.pm). `write` and `sync` run there too.
 * With BYTES, it sets the size of the balloon in that file system (balloon.ts), which can wait for the disk as well.
 */
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <linux/fs.h>
#include <linux/loop.h>
#include <linux/magic.h>
#include <linux/openat2.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/ioctl.h>
#include <sys/mount.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <sys/vfs.h>
#include <sys/wait.h>
#include <unistd.h>
#include "confine.h"
#include "copy.h"
#include "defragment.h"
#include "file-time.h"
#include "freeze.h"
#include "grow.h"
#include "path-mount.h"
#include "pool.h"
#include "read.h"
#include "sharing.h"
#include "transfer.h"

enum { FAILED = 1, LOCKED = 3, CANNOT_OPEN = 4, NO_LOOP_DRIVER = 5 };
enum { SECTOR_BYTES = 512, TRIES = 100, MAX_FIELDS = 5, REQUEST_BYTES = 16384, HAND_OVER_SECONDS = 10 };
/* A keeper that somebody has paused must not stop all volumes. */
enum { KEEPER_SECONDS = 2 };
/* Longer than the plugin lets an update wait, with the largest MOUNT_TIMEOUT. */
enum { URGENT_FREEZE_SECONDS = 90 };
/* The first bytes cover the superblocks of the usual file systems. The plugin needs only some of them. */
enum { HEAD_BYTES = 128 * 1024, ANSWERED_BYTES = 4096 };
enum { MIN_STEP_BYTES = 1024 * 1024, GUARD_BYTES = 4096, ABANDONED_BYTES = 1024 };
/* The size limit of a volume's device. No file reaches it, so the device can grow: a change of the limit would wait for the disk. */
static const off_t UNREACHED_BYTES = (off_t)1 << 62;

int watch(int connection);
int watch_mounts(int connection, const char *table);
int print_cover(const char *namespace, const char *file, const char *identity);
int copy_host_mount(const char *namespace, const char *source, const char *destination, char **former);

/* Mount options that are flags for the kernel. All others are passed to the file system. */
static const struct {
    const char *name;
    unsigned long flag;
} mount_flags[] = {
    {"noatime", MS_NOATIME},
    {"relatime", MS_RELATIME},
    {"strictatime", MS_STRICTATIME},
    {"nodiratime", MS_NODIRATIME},
    {"lazytime", MS_LAZYTIME},
    {"nolazytime", 0},
    {"nosuid", MS_NOSUID},
    {"nodev", MS_NODEV},
    {"noexec", MS_NOEXEC},
    {"sync", MS_SYNCHRONOUS},
    {"dirsync", MS_DIRSYNC},
};

static int answer(int connection, int code, const char *text)
{
    dprintf(connection, "%d %s\n", code, text);
    return code;
}

static int fail(int connection, const char *what, const char *name)
{
    char text[PATH_MAX + 256];
    snprintf(text, sizeof text, "cannot %s %s: %s", what, name, strerror(errno));
    return answer(connection, FAILED, text);
}

static void wait_until_closed(int connection)
{
    char ignored;
    while (read(connection, &ignored, 1) > 0) {
    }
}

/*
 * Without direct I/O, the page cache contains each block twice, and writes to a full btrfs are a hundred times slower. But btrfs
 * before Linux 6.15 can store a wrong checksum if the file system in the volume changes a page that is being written directly:
 * then the block is unreadable (kernel commit 968f19c5b1b7). Files with the attribute NOCOW have no checksums.
 */
static int is_direct_io_safe(int file)
{
    struct statfs pool;
    int attributes = 0;
    if (fstatfs(file, &pool) < 0)
        return 0;
    return pool.f_type != BTRFS_SUPER_MAGIC || (ioctl(file, FS_IOC_GETFLAGS, &attributes) == 0 && attributes & FS_NOCOW_FL);
}

/* Since Linux 5.8, one call does everything. Before that, a program killed between two calls leaves the device behind. */
int configure(int device, int file, off_t bytes, int sector_bytes, const char *volume)
{
    struct loop_config config = {.fd = file, .block_size = sector_bytes};
    const int is_direct = is_direct_io_safe(file);
    /* The kernel ignores the flag for direct I/O if the disk has larger sectors, or if the file shares blocks that are larger. */
    config.info.lo_flags = LO_FLAGS_AUTOCLEAR | (is_direct ? LO_FLAGS_DIRECT_IO : 0);
    /* The size limit distinguishes this device from those of other programs on the same file (direct-access.ts). */
    config.info.lo_sizelimit = bytes;
    /* Somebody may rename the directory later. */
    snprintf((char *)config.info.lo_file_name, sizeof config.info.lo_file_name, "%s", volume);
    if (ioctl(device, LOOP_CONFIGURE, &config) == 0)
        return 0;
    if (errno != ENOTTY && errno != EINVAL)
        return -1;
    if (ioctl(device, LOOP_SET_FD, file) < 0)
        return -1;
    config.info.lo_flags = LO_FLAGS_AUTOCLEAR;
    if (ioctl(device, LOOP_SET_STATUS64, &config.info) < 0 || ioctl(device, LOOP_SET_BLOCK_SIZE, (long)sector_bytes) < 0) {
        const int reason = errno;
        ioctl(device, LOOP_CLR_FD, 0);
        errno = reason;
        return -1;
    }
    if (is_direct)
        ioctl(device, LOOP_SET_DIRECT_IO, 1);
    return 0;
}

/* Answers with the path of the device, and keeps the device open until the connection ends. */
static int make_device(int connection, int file, off_t bytes, int sector_bytes, const char *volume)
{
    const int control = open("/dev/loop-control", O_RDWR | O_CLOEXEC);
    if (control < 0)
        return answer(connection, NO_LOOP_DRIVER, strerror(errno));
    char path[32] = "a loop device";
    for (int attempt = 0; attempt < TRIES; attempt++) {
        const int number = ioctl(control, LOOP_CTL_GET_FREE);
        if (number < 0)
            return fail(connection, "find", path);
        snprintf(path, sizeof path, "/dev/loop%d", number);
        const int device = open(path, O_RDWR | O_CLOEXEC);
        if (device >= 0 && configure(device, file, bytes, sector_bytes, volume) == 0) {
            answer(connection, 0, path);
            wait_until_closed(connection);
            return 0;
        }
        /* Another program has taken the device: try the next one. */
        if (errno != EBUSY && errno != ENXIO && errno != ENOENT)
            return fail(connection, "configure", path);
        if (device >= 0)
            close(device);
        usleep(1000);
    }
    return fail(connection, "configure", path);
}

/* Copies the name of the directory that contains the file. */
static void directory_of(const char *file, char *name, size_t size)
{
    const char *end = strrchr(file, '/');
    const char *start = end;
    while (start && start > file && start[-1] != '/')
        start--;
    snprintf(name, size, "%.*s", end ? (int)(end - start) : 0, start ? start : "");
}

/*
 * Whether another program has the file open for writing, for example because somebody has mounted it to look into it. Such programs hold no
 * lock. But while there are any, the kernel grants no read lease. Network file systems refuse leases for other reasons as well.
 */
int has_writer(const char *name)
{
    struct statfs pool;
    const int file = open(name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    const int is_local = file >= 0 && fstatfs(file, &pool) == 0 &&
                         (pool.f_type == EXT4_SUPER_MAGIC || pool.f_type == XFS_SUPER_MAGIC || pool.f_type == BTRFS_SUPER_MAGIC);
    /* The signal when another program opens the file during the lease. */
    signal(SIGIO, SIG_IGN);
    const int is_written = is_local && fcntl(file, F_SETLEASE, F_RDLCK) < 0 && errno == EAGAIN;
    close(file);
    return is_written;
}

static int attach(int connection, const char *name, const char *bytes, const char *sector_bytes)
{
    char volume[LO_NAME_SIZE];
    directory_of(name, volume, sizeof volume);
    if (has_writer(name))
        return answer(connection, LOCKED, "another program has opened the volume's backing file for writing");
    /* Without O_DIRECT, which would force direct I/O even on disks with larger sectors, where it fails. */
    int file = open(name, O_RDWR | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (file < 0)
        return answer(connection, CANNOT_OPEN, strerror(errno));
    struct stat found;
    if (fstat(file, &found) < 0)
        return fail(connection, "check", name);
    if (!S_ISREG(found.st_mode) || found.st_size < atoll(bytes))
        return answer(connection, FAILED, "the volume's backing file is not a regular file, or is too small: restore the file");
    file = reopen_untimed(file, name);
    if (flock(file, LOCK_EX | LOCK_NB) == 0)
        return make_device(connection, file, UNREACHED_BYTES, atoi(sector_bytes), volume);
    if (errno == EWOULDBLOCK)
        return answer(connection, LOCKED, "another program has locked the volume's backing file");
    return fail(connection, "lock", name);
}

static int guard(int connection, const char *name)
{
    const int file = open(name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (file < 0)
        return fail(connection, "open", name);
    return make_device(connection, file, GUARD_BYTES, SECTOR_BYTES, "");
}

static int mount_device(int connection, const char *device, const char *directory, const char *type, char *options)
{
    char rest[REQUEST_BYTES] = "";
    unsigned long flags = 0;
    for (char *option = strtok(options, ","); option; option = strtok(NULL, ",")) {
        size_t at = 0;
        while (at < sizeof mount_flags / sizeof *mount_flags && strcmp(option, mount_flags[at].name) != 0)
            at++;
        if (at < sizeof mount_flags / sizeof *mount_flags) {
            flags |= mount_flags[at].flag;
            continue;
        }
        if (*rest)
            strcat(rest, ",");
        strcat(rest, option);
    }
    if (mount(device, directory, type, flags, rest) < 0)
        return fail(connection, "mount", device);
    return 0;
}

/* Binds instead of MS_MOVE, which the kernel refuses below a shared mount. */
static int publish(int connection, const char *staging, const char *pin, const char *directory)
{
    char name[PATH_MAX];
    snprintf(name, sizeof name, "%s/data", staging);
    const int data = open(name, O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (data < 0)
        return fail(connection, "open", name);
    snprintf(name, sizeof name, "/proc/self/fd/%d", data);
    if (mount(name, pin, NULL, MS_BIND, NULL) < 0)
        return fail(connection, "mount", pin);
    close(data);
    if (mount(staging, directory, NULL, MS_BIND, NULL) < 0)
        return fail(connection, "mount", directory);
    if (umount2(staging, UMOUNT_NOFOLLOW | MNT_DETACH) < 0)
        return fail(connection, "unmount", staging);
    return answer(connection, 0, "");
}

/* A message of one byte, with an open file. */
struct file_message {
    char byte;
    struct iovec part;
    union {
        char bytes[CMSG_SPACE(sizeof(int))];
        struct cmsghdr aligned;
    } control;
    struct msghdr header;
};

static struct msghdr *prepare(struct file_message *message)
{
    memset(message, 0, sizeof *message);
    message->part = (struct iovec){&message->byte, 1};
    message->header = (struct msghdr){.msg_iov = &message->part,
                                      .msg_iovlen = 1,
                                      .msg_control = message->control.bytes,
                                      .msg_controllen = sizeof message->control.bytes};
    return &message->header;
}

static int send_file(int connection, int file)
{
    struct file_message message;
    struct msghdr *header = prepare(&message);
    struct cmsghdr *control = CMSG_FIRSTHDR(header);
    control->cmsg_level = SOL_SOCKET;
    control->cmsg_type = SCM_RIGHTS;
    control->cmsg_len = CMSG_LEN(sizeof file);
    memcpy(CMSG_DATA(control), &file, sizeof file);
    return sendmsg(connection, header, MSG_NOSIGNAL) == 1;
}

static int receive_file(int connection)
{
    struct file_message message;
    struct msghdr *header = prepare(&message);
    int file = -1;
    if (recvmsg(connection, header, MSG_CMSG_CLOEXEC) == 1 && CMSG_FIRSTHDR(header))
        memcpy(&file, CMSG_DATA(CMSG_FIRSTHDR(header)), sizeof file);
    return file;
}

/* Follows no link, because the role can replace its socket with a link to any other one. */
static int connect_to_role(int connection, const char *control_socket)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    const int name = open(control_socket, O_PATH | O_NOFOLLOW | O_CLOEXEC);
    if (name < 0)
        return -1;
    snprintf(address.sun_path, sizeof address.sun_path, "/proc/self/fd/%d", name);
    const int result = connect(connection, (struct sockaddr *)&address, sizeof address);
    close(name);
    return result;
}

/*
 * Sends a request to another container. Returns the connection if that container now waits for an open file, otherwise -1.
 * `reply` is '2' if it has not ended its work for an earlier request yet.
 */
static int ask_container(const char *control_socket, const char *request, int seconds, char *reply)
{
    const struct timeval timeout = {.tv_sec = seconds};
    const int connection = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    *reply = 0;
    if (connection < 0)
        return -1;
    setsockopt(connection, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
    setsockopt(connection, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout);
    if (connect_to_role(connection, control_socket) == 0 && send(connection, request, strlen(request), MSG_NOSIGNAL) > 0 &&
        read(connection, reply, 1) == 1 && *reply == '0')
        return connection;
    close(connection);
    return -1;
}

static void wait_for_container(int connection)
{
    const struct timeval forever = {0};
    setsockopt(connection, SOL_SOCKET, SO_RCVTIMEO, &forever, sizeof forever);
    shutdown(connection, SHUT_WR);
    wait_until_closed(connection);
}

/* Sends a copy of the mount. Returns 0 if that fails. */
static int send_mount(int connection, const char *directory)
{
    const int copy = syscall(SYS_open_tree, AT_FDCWD, directory, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC);
    const int is_sent = copy >= 0 && send_file(connection, copy);
    close(copy);
    return is_sent;
}

/* Gives a copy of the mount to another container. Returns the connection to it, or -1 if that container cannot take it. */
static int hand_over(const char *directory, const char *control_socket, const char *request, int seconds)
{
    char reply;
    int connection = ask_container(control_socket, request, seconds, &reply);
    for (int attempt = 1; attempt < TRIES && reply == '2'; attempt++) {
        usleep(10000);
        connection = ask_container(control_socket, request, seconds, &reply);
    }
    if (connection < 0)
        return -1;
    if (send_mount(connection, directory))
        return connection;
    close(connection);
    return -1;
}

/* The name of the directory is the ID of the volume. */
static int unmount(int connection, const char *directory, const char *initiator, const char *keeper, const char *pin)
{
    char request[NAME_MAX + 16];
    snprintf(request, sizeof request, "hold %s\n", basename(directory));
    int holder = hand_over(directory, initiator, "hold\n", HAND_OVER_SECONDS);
    if (holder < 0)
        holder = hand_over(directory, keeper, request, KEEPER_SECONDS);
    const int result = umount2(directory, UMOUNT_NOFOLLOW);
    const int reason = errno;
    /* If this fails, the plugin finds the mount, and asks for it alone. */
    if (result == 0 && *pin)
        umount2(pin, UMOUNT_NOFOLLOW);
    if (holder >= 0)
        wait_for_container(holder);
    errno = reason;
    return result < 0 ? fail(connection, "unmount", directory) : answer(connection, 0, "");
}

/* The file system stays mounted. A byte after the copy asks `hold_copy` for the flush. */
static int flush(int connection, const char *directory, const char *initiator, const char *keeper)
{
    char request[NAME_MAX + 16], reply;
    snprintf(request, sizeof request, "hold %s\n", basename(directory));
    int holder = ask_container(initiator, "hold\n", KEEPER_SECONDS, &reply);
    if (holder < 0 && reply != '2')
        holder = ask_container(keeper, request, KEEPER_SECONDS, &reply);
    if (holder < 0 || !send_mount(holder, directory) || send(holder, "f", 1, MSG_NOSIGNAL) != 1)
        return answer(connection, 0, reply == '2' ? "busy" : "absent");
    wait_for_container(holder);
    return answer(connection, 0, "done");
}

/* Asks without a read of the device. Linux before 5.12 cannot tell. */
static int is_balloon_cached(const char *directory)
{
    struct open_how how = {.flags = O_PATH | O_NOFOLLOW | O_CLOEXEC, .resolve = RESOLVE_CACHED};
    const int root = open(directory, O_PATH | O_DIRECTORY | O_CLOEXEC);
    const int file = syscall(SYS_openat2, root, ".balloon", &how, sizeof how);
    const int is_cached = file >= 0 || errno == ENOENT;
    close(file);
    close(root);
    return is_cached;
}

/* A process that waits for the device must be one of the initiator. A byte after the copy asks `hold_copy` for the reads. */
static int prefetch(int connection, const char *directory, const char *initiator, const char *what)
{
    char reply;
    if (strcmp(what, "balloon") == 0 && is_balloon_cached(directory))
        return answer(connection, 0, "done");
    const int holder = ask_container(initiator, "hold\n", KEEPER_SECONDS, &reply);
    if (holder < 0 || !send_mount(holder, directory) || send(holder, "p", 1, MSG_NOSIGNAL) != 1)
        /* The device of an initiator that is paused does not answer either. */
        return answer(connection, 0, reply == '2' || errno == EAGAIN ? "busy" : "absent");
    wait_for_container(holder);
    return answer(connection, 0, "done");
}

/* Closes the connection without an answer if neither container takes it. */
static int pass_on_freeze(int connection, const char *directory, const char *initiator, const char *keeper, const char *marker_path)
{
    char request[NAME_MAX + 16];
    const int marker = open(marker_path, O_RDWR | O_NOFOLLOW | O_CLOEXEC);
    if (marker < 0)
        return fail(connection, "open", marker_path);
    snprintf(request, sizeof request, "freeze %s\n", basename(directory));
    const int has_initiator = access(initiator, F_OK) == 0;
    const int seconds = is_urgent_freeze(marker) ? URGENT_FREEZE_SECONDS : HAND_OVER_SECONDS;
    const int holder = hand_over(directory, has_initiator ? initiator : keeper, request, seconds);
    if (holder < 0 || !send_file(holder, marker) || !send_file(holder, connection))
        return FAILED;
    /* The plugin must see the end of the connection if the other process is killed. */
    close(connection);
    wait_for_container(holder);
    return 0;
}

/* The request names the disk, so that a write to a former disk of the pool does not count. */
static int try_directory(int connection, const char *name, const char *how, const char *keeper)
{
    char request[64], reply;
    struct stat found;
    const int directory = open(name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (directory < 0 || fstat(directory, &found) < 0)
        return fail(connection, "open", name);
    snprintf(request, sizeof request, "%.5s %llu\n", how, (unsigned long long)found.st_dev);
    const int writer = ask_container(keeper, request, KEEPER_SECONDS, &reply);
    if (writer < 0 || !send_file(writer, directory))
        return answer(connection, 0, reply == '2' ? "busy" : "absent");
    close(directory);
    wait_for_container(writer);
    return answer(connection, 0, "done");
}

/* A target can put a link or a pipe in the place of a backing file. */
static int open_regular(const char *name, struct stat *found)
{
    const int file = open(name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (file < 0 || fstat(file, found) < 0)
        return -1;
    if (S_ISREG(found->st_mode))
        return file;
    errno = ELOOP;
    return -1;
}

/* This process ends at once, so that no process of the plugin has a file of the pool open while the keeper works. */
static int delegate(int connection, const char *keeper, const char *job, const char *directory_name, const char *file_name)
{
    char request[128], reply;
    struct stat found;
    const int directory = open(directory_name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    const int file = directory >= 0 && file_name ? open_regular(file_name, &found) : directory;
    if (file < 0) {
        dprintf(connection, "failed %d %s\n", errno, strerror(errno));
        return FAILED;
    }
    snprintf(request, sizeof request, "%s\n", job);
    const int worker = ask_container(keeper, request, HAND_OVER_SECONDS, &reply);
    return worker >= 0 && send_file(worker, connection) && send_file(worker, directory) && send_file(worker, file) ? 0 : FAILED;
}

static int transfer(char **arguments, int connection, int directory, int file)
{
    const off_t size = atoll(arguments[2]);
    signal(SIGPIPE, SIG_IGN);
    if (strcmp(arguments[0], "send") == 0) {
        const int is_final = strcmp(arguments[1], "final") == 0;
        return send_chunks(&(struct sending){.file = file, .size = size, .is_final = is_final, .input = connection, .output = connection});
    }
    return receive_chunks(&(struct receiving){.directory = directory,
                                              .size = size,
                                              .is_thick = strcmp(arguments[1], "thick") == 0,
                                              .reserve_bytes = atoll(arguments[3]),
                                              .input = connection,
                                              .reports = connection});
}

/* `stream DIRECTORY send|receive ...`: a transfer of DIRECTORY/disk.img in a job, whose standard output is a connection to the plugin. */
static int stream(const char *path, char **arguments)
{
    const int directory = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    const int is_sender = strcmp(arguments[0], "send") == 0;
    const int file = is_sender ? openat(directory, "disk.img", O_RDONLY | O_CLOEXEC) : directory;
    if (file < 0) {
        perror("cannot open the image");
        return FAILED;
    }
    const int result = transfer(arguments, STDOUT_FILENO, directory, file);
    /* As in the keeper. A sender that has succeeded has read all its input. */
    if (!is_sender || result < 0)
        wait_until_closed(STDOUT_FILENO);
    return result < 0 ? FAILED : 0;
}

/* Does in the keeper what `delegate` has asked for. The connection of the plugin ends with this process. */
static int do_job(char **arguments)
{
    answer(STDOUT_FILENO, 0, "");
    const int reports = receive_file(STDIN_FILENO);
    const int directory = receive_file(STDIN_FILENO);
    const int source = receive_file(STDIN_FILENO);
    if (source < 0)
        return FAILED;
    if (strcmp(arguments[0], "erase") == 0) {
        erase_directory(directory, 2);
        return 0;
    }
    if (strcmp(arguments[0], "send") == 0 || strcmp(arguments[0], "receive") == 0) {
        const int result = transfer(arguments, reports, directory, source);
        /* The plugin may still be writing. If that failed, it would not read the result. */
        wait_until_closed(reports);
        return result < 0 ? FAILED : 0;
    }
    if (strcmp(arguments[0], "defragment") == 0) {
        const struct defragmentation request = {.extents = atoll(arguments[1]),
                                                .most_bytes = atoll(arguments[2]),
                                                .reserve_bytes = atoll(arguments[3]),
                                                .file = source,
                                                .directory = directory,
                                                .reports = reports};
        return defragment_file(&request) < 0 ? FAILED : 0;
    }
    const struct duplication request = {.mode = arguments[1],
                                        .least_bytes = atoll(arguments[2]),
                                        .reserve_bytes = atoll(arguments[3]),
                                        .source = source,
                                        .directory = directory,
                                        .reports = reports};
    return duplicate_file(&request) < 0 ? FAILED : 0;
}

static int answer_measure(int connection, const char *name)
{
    char text[64];
    struct stat found;
    struct file_measure measure;
    const int file = open_regular(name, &found);
    if (file < 0 || measure_file(file, &measure) < 0)
        return fail(connection, "measure", "the backing file");
    snprintf(text, sizeof text, "%lld %llu", (long long)measure.data_bytes, measure.extents);
    return answer(connection, 0, text);
}

static int answer_can_share(int connection, const char *name)
{
    const int directory = open(name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (directory < 0)
        return fail(connection, "open", name);
    return answer(connection, 0, can_share_blocks(directory) ? "yes" : "no");
}

static int lock_file(int connection, const char *name)
{
    char text[64];
    struct stat found;
    const int is_written = has_writer(name);
    const int file = open_regular(name, &found);
    if (file < 0)
        return answer(connection, CANNOT_OPEN, strerror(errno));
    if (is_written || flock(file, LOCK_EX | LOCK_NB) < 0)
        return answer(connection, LOCKED, "a container, a VSM or another program still uses the volume's backing file: stop it");
    snprintf(text, sizeof text, "%llu:%llu", (unsigned long long)found.st_dev, (unsigned long long)found.st_ino);
    answer(connection, 0, text);
    wait_until_closed(connection);
    /* The plugin waits for the end of the connection, and a new writer may follow at once. */
    return close(file);
}

static int answer_file(int connection, const char *device)
{
    struct loop_info64 info;
    char text[64 + LO_NAME_SIZE];
    const int file = open(device, O_RDONLY | O_CLOEXEC);
    if (file < 0 || ioctl(file, LOOP_GET_STATUS64, &info) < 0)
        return fail(connection, "check", device);
    snprintf(text, sizeof text, "%llu:%llu %.*s", (unsigned long long)info.lo_device, (unsigned long long)info.lo_inode, LO_NAME_SIZE - 1,
             (char *)info.lo_file_name);
    return answer(connection, 0, text);
}

static int answer_blocks(int connection, const char *name)
{
    struct block_counts counts;
    char text[96];
    if (count_blocks(name, &counts) < 0)
        return fail(connection, "count the blocks of", "the backing file");
    snprintf(text, sizeof text, "%" PRIu64 " %" PRIu64 " %" PRIu64, counts.written, counts.unwritten, counts.shared);
    return answer(connection, 0, text);
}

/*
 * The kernel cannot take the file from a loop device that is mounted. So the device shrinks to one sector, which is smaller than any
 * block of a file system. The limit 0 would mean no limit.
 */
static int cut_off(int connection, const char *device, const char *identity, int bytes)
{
    struct loop_info64 info;
    char found[64];
    const int file = open(device, O_RDONLY | O_CLOEXEC);
    if (file < 0 || ioctl(file, LOOP_GET_STATUS64, &info) < 0)
        return fail(connection, "check", device);
    snprintf(found, sizeof found, "%llu:%llu", (unsigned long long)info.lo_device, (unsigned long long)info.lo_inode);
    if (strcmp(found, identity) != 0)
        return answer(connection, FAILED, "the device has another file now");
    info.lo_sizelimit = bytes;
    return ioctl(file, LOOP_SET_STATUS64, &info) < 0 ? fail(connection, "cut off", device) : answer(connection, 0, "");
}

static int answer_head(int connection, const char *device)
{
    static unsigned char head[HEAD_BYTES];
    static char text[2 * ANSWERED_BYTES + 1];
    const int file = open(device, O_RDONLY | O_CLOEXEC);
    const ssize_t length = file < 0 ? -1 : read(file, head, sizeof head);
    if (length < 0)
        return fail(connection, "read", device);
    for (int at = 0; at < length && at < ANSWERED_BYTES; at++)
        sprintf(text + 2 * at, "%02x", head[at]);
    return answer(connection, 0, text);
}

/* A read from a device that does not answer only ends if its process is killed. */
static int read_head(int connection, const char *device)
{
    /* The kernel must not reuse the number of the process before the kill. */
    signal(SIGCHLD, SIG_DFL);
    const pid_t reader = fork();
    if (reader < 0)
        return fail(connection, "start", "a process");
    if (reader == 0)
        _exit(answer_head(connection, device));
    wait_until_closed(connection);
    kill(reader, SIGKILL);
    waitpid(reader, NULL, 0);
    return 0;
}

/* ext4 and xfs have the same request. Other file systems may have none. */
static int shut_down(int connection, const char *directory, int syncs)
{
    const unsigned int after_a_freeze = 0, without_writing = 2;
    struct stat here, parent;
    const int file = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (file < 0 || fstat(file, &here) < 0 || fstatat(file, "..", &parent, 0) < 0)
        return fail(connection, "check", directory);
    /* Otherwise this would end a file system of the host. */
    if (here.st_dev == parent.st_dev)
        return answer(connection, FAILED, "nothing is mounted there");
    /* The shutdown reports no failed write. EIO: an earlier attempt has shut it down, or nothing can be written any more. */
    if (syncs && syncfs(file) < 0 && errno != EIO)
        return fail(connection, "sync the file system at", directory);
    if (ioctl(file, _IOR('X', 125, unsigned int), syncs ? &after_a_freeze : &without_writing) < 0)
        return fail(connection, "shut down the file system at", directory);
    return answer(connection, 0, "");
}

/* Writes even if nothing has changed, because the unmount will. Failures do not matter: the unmount follows. */
static void flush_copy(int copy)
{
    const int root = openat(copy, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (root < 0)
        return;
    futimens(root, NULL);
    syncfs(root);
    close(root);
}

static void read_first_entries(int copy, const char *name)
{
    DIR *entries = fdopendir(openat(copy, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC));
    if (!entries)
        return;
    readdir(entries);
    closedir(entries);
}

/* Failures do not matter: the plugin gets the same ones. */
static void prefetch_copy(int copy)
{
    struct stat found;
    fstatat(copy, ".balloon", &found, AT_SYMLINK_NOFOLLOW);
    read_first_entries(copy, ".");
    read_first_entries(copy, "data");
}

static int hold_copy(void)
{
    answer(STDOUT_FILENO, 0, "");
    const int copy = receive_file(STDIN_FILENO);
    char request;
    if (read(STDIN_FILENO, &request, 1) == 1)
        (request == 'p' ? prefetch_copy : flush_copy)(copy);
    wait_until_closed(STDIN_FILENO);
    return close(copy) < 0 ? FAILED : 0;
}

static int receive_freeze(void)
{
    answer(STDOUT_FILENO, 0, "");
    const int copy = receive_file(STDIN_FILENO);
    const int marker = receive_file(STDIN_FILENO);
    const int connection = receive_file(STDIN_FILENO);
    close(STDIN_FILENO);
    close(STDOUT_FILENO);
    return connection < 0 ? FAILED : serve_freeze(connection, copy, marker);
}

static int write_to_directory(int syncs)
{
    answer(STDOUT_FILENO, 0, "");
    const int directory = receive_file(STDIN_FILENO);
    return futimens(directory, NULL) < 0 || (syncs && fsync(directory) < 0) ? FAILED : 0;
}

/* After a failed allocation, xfs has its blocks behind the end of the file, where the next resize would free them. */
static int keep_allocated(int file, off_t *end, off_t wanted)
{
    struct stat found;
    if (fstat(file, &found) < 0)
        return -1;
    const off_t allocated = found.st_blocks * SECTOR_BYTES;
    if (allocated > *end)
        *end = allocated < wanted ? allocated : wanted;
    return ftruncate(file, *end);
}

/*
 * Half of what is missing, until that is little. A request for all free space loses against a writer. On a busy disk the
 * resize may be given up, so it must have got most of its blocks before.
 */
static off_t next_step(off_t missing)
{
    const off_t half = missing / 2 / MIN_STEP_BYTES * MIN_STEP_BYTES;
    return half > 0 ? half : missing;
}

/*
 * Sets the size of a balloon (balloon.ts). If the space is not sufficient, it keeps all that was free, and fails with ENOSPC.
 * It does not sync a change: on a busy disk that takes many seconds, in which the balloon could not follow the pool.
 */
static int resize_balloon(const char *name, off_t wanted)
{
    struct stat found;
    const int file = open(name, O_RDWR | O_CREAT | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC, 0600);
    /* An earlier resize that was killed may still be in its last system call. */
    if (file < 0 || flock(file, LOCK_EX) < 0 || fstat(file, &found) < 0)
        return -1;
    /* Starts again if the file has holes, because somebody has changed it. */
    off_t end = found.st_blocks * SECTOR_BYTES < found.st_size ? 0 : found.st_size;
    if (end > wanted)
        end = wanted;
    /* Also frees blocks behind the end of the file, which an interrupted call has left. */
    if (ftruncate(file, end) < 0)
        return -1;
    /* xfs allocates nothing at all if the space is not sufficient. So it is asked for less and less. */
    for (off_t step = wanted - end; end < wanted;) {
        if (step > next_step(wanted - end))
            step = next_step(wanted - end);
        if (fallocate(file, 0, end, step) == 0)
            end += step;
        else if (errno != ENOSPC || keep_allocated(file, &end, wanted) < 0 || (step /= 2) < MIN_STEP_BYTES)
            return -1;
    }
    return close(file);
}

/* In a mount namespace of its own, so that the mount also ends if this process is killed. */
static int hold(const char *device, const char *type, char *options, const char *balloon_bytes)
{
    const char *directory = "/mnt";
    if (unshare(CLONE_NEWNS) < 0 || mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL) < 0)
        return fail(STDOUT_FILENO, "separate", "the mounts of this process");
    if (mount_device(STDOUT_FILENO, device, directory, type, options) != 0)
        return FAILED;
    if (balloon_bytes && resize_balloon("/mnt/.balloon", atoll(balloon_bytes)) < 0)
        return fail(STDOUT_FILENO, "resize the balloon on", device);
    answer(STDOUT_FILENO, 0, "");
    wait_until_closed(STDIN_FILENO);
    return umount2(directory, UMOUNT_NOFOLLOW) < 0 ? FAILED : 0;
}

/* Returns the number of fields, or 0 when the connection ended before the last one. */
static int receive(int connection, char *buffer, char *fields[])
{
    unsigned char count = 0;
    if (read(connection, &count, 1) != 1 || count > MAX_FIELDS)
        return 0;
    size_t length = 0;
    for (int found = 0; found < count; length++) {
        if (length == REQUEST_BYTES || read(connection, buffer + length, 1) != 1)
            return 0;
        if (buffer[length] == 0)
            found++;
    }
    for (int field = 0; field < count; field++) {
        fields[field] = buffer;
        buffer += strlen(buffer) + 1;
    }
    return count;
}

static int serve(int connection)
{
    char buffer[REQUEST_BYTES];
    char *fields[MAX_FIELDS];
    const int count = receive(connection, buffer, fields);
    if (count == 4 && strcmp(fields[0], "attach") == 0)
        return attach(connection, fields[1], fields[2], fields[3]);
    if (count == 2 && strcmp(fields[0], "count-blocks") == 0)
        return answer_blocks(connection, fields[1]);
    if (count == 2 && strcmp(fields[0], "unshare-single-blocks") == 0)
        return unshare_single_blocks(fields[1]) < 0 ? fail(connection, "set the attributes of", fields[1]) : answer(connection, 0, "");
    if (count == 3 && strcmp(fields[0], "grow-file") == 0)
        return grow_file(fields[1], atoll(fields[2])) < 0 ? fail(connection, "extend", "the backing file") : answer(connection, 0, "");
    if (count == 2 && strcmp(fields[0], "trim-file") == 0)
        return trim_file(fields[1]) < 0 ? fail(connection, "trim", "the backing file") : answer(connection, 0, "");
    if (count == 3 && strcmp(fields[0], "renew-time") == 0)
        return renew_time(fields[1], fields[2]) < 0 ? fail(connection, "set the time of", "the backing file") : answer(connection, 0, "");
    if (count == 2 && strcmp(fields[0], "grow-device") == 0)
        return grow_device(fields[1]) < 0 ? fail(connection, "extend", fields[1]) : answer(connection, 0, "");
    if (count == 5 && strcmp(fields[0], "mount") == 0)
        return mount_device(connection, fields[1], fields[2], fields[3], fields[4]) || answer(connection, 0, "");
    if (count == 4 && strcmp(fields[0], "publish") == 0)
        return publish(connection, fields[1], fields[2], fields[3]);
    if (count == 5 && strcmp(fields[0], "unmount") == 0)
        return unmount(connection, fields[1], fields[2], fields[3], fields[4]);
    if (count == 4 && strcmp(fields[0], "flush") == 0)
        return flush(connection, fields[1], fields[2], fields[3]);
    if (count == 4 && strcmp(fields[0], "prefetch") == 0)
        return prefetch(connection, fields[1], fields[2], fields[3]);
    if (count == 5 && strcmp(fields[0], "freeze") == 0)
        return pass_on_freeze(connection, fields[1], fields[2], fields[3], fields[4]);
    if (count == 4 && strcmp(fields[0], "thaw") == 0)
        return thaw_leftover(fields[1], fields[2], fields[3]) < 0 ? fail(connection, "thaw", fields[2]) : answer(connection, 0, "");
    if (count == 2 && strcmp(fields[0], "guard") == 0)
        return guard(connection, fields[1]);
    if (count == 4 && strcmp(fields[0], "try") == 0)
        return try_directory(connection, fields[1], fields[2], fields[3]);
    if ((count == 4 || count == 5) && strcmp(fields[0], "delegate") == 0)
        return delegate(connection, fields[1], fields[2], fields[3], count == 5 ? fields[4] : NULL);
    if (count == 2 && strcmp(fields[0], "measure") == 0)
        return answer_measure(connection, fields[1]);
    if (count == 2 && strcmp(fields[0], "can-share") == 0)
        return answer_can_share(connection, fields[1]);
    if (count == 2 && strcmp(fields[0], "lock") == 0)
        return lock_file(connection, fields[1]);
    if (count == 1 && strcmp(fields[0], "watch") == 0)
        return watch(connection);
    if (count == 2 && strcmp(fields[0], "mounts") == 0)
        return watch_mounts(connection, fields[1]);
    if (count == 3 && strcmp(fields[0], "cut") == 0)
        return cut_off(connection, fields[1], fields[2], SECTOR_BYTES);
    if (count == 3 && strcmp(fields[0], "abandon") == 0)
        return cut_off(connection, fields[1], fields[2], ABANDONED_BYTES);
    if (count == 2 && strcmp(fields[0], "file") == 0)
        return answer_file(connection, fields[1]);
    if (count == 2 && strcmp(fields[0], "read") == 0)
        return read_head(connection, fields[1]);
    if (count == 3 && strcmp(fields[0], "shutdown") == 0)
        return shut_down(connection, fields[1], strcmp(fields[2], "sync") == 0);
    if (count == 5 && strcmp(fields[0], "path") == 0)
        return change_path(fields[1], fields[2], fields[3], fields[4]) < 0 ? answer(connection, FAILED, strerror(errno)) : answer(connection, 0, "");
    return answer(connection, FAILED, "openebs-mounter does not support this request");
}

static int start_listening(const char *path)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    const int listener = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (listener < 0 || strlen(path) >= sizeof address.sun_path)
        return -1;
    strcpy(address.sun_path, path);
    unlink(path);
    umask(0177);
    if (bind(listener, (struct sockaddr *)&address, sizeof address) < 0 || listen(listener, 128) < 0)
        return -1;
    return listener;
}

/* Prints only the reason for a failure, which the plugin shows to users. */
static int grow(const char *directory, const char *device, const char *bytes)
{
    if (grow_file_system(directory, strtoull(device, NULL, 10), strtoull(bytes, NULL, 10)) == 0)
        return 0;
    puts(strerror(errno));
    return FAILED;
}

/* Prints only the reason for a failure. */
static int balloon(const char *name, const char *bytes)
{
    if (resize_balloon(name, atoll(bytes)) == 0)
        return 0;
    puts(strerror(errno));
    return FAILED;
}

/* Prints the start and the end of each range of data. Short holes count as data, to limit the list. */
static int find_data(const char *name)
{
    enum { SHORT_HOLE_BYTES = 1 << 20 };
    const int file = open(name, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    off_t start = 0, end = 0;
    for (off_t next; file >= 0 && (next = lseek(file, end, SEEK_DATA)) >= 0;) {
        const off_t hole = lseek(file, next, SEEK_HOLE);
        if (hole < 0)
            break;
        if (next - end >= SHORT_HOLE_BYTES) {
            printf("%lld %lld\n", (long long)start, (long long)end);
            start = next;
        }
        end = hole;
    }
    /* Only this error means that no data follows. After any other, a copy would lack data. */
    if (file < 0 || errno != ENXIO) {
        perror("cannot find the data of a sparse file");
        return FAILED;
    }
    printf("%lld %lld\n", (long long)start, (long long)end);
    return fflush(stdout) == 0 ? 0 : FAILED;
}

int main(int count, char **arguments)
{
    if (count == 2 && strcmp(arguments[1], "hold") == 0)
        return hold_copy();
    if (count == 2 && strcmp(arguments[1], "idle") == 0)
        for (;;)
            pause();
    if (count == 2 && strcmp(arguments[1], "freeze") == 0)
        return receive_freeze();
    if (count == 2 && (strcmp(arguments[1], "write") == 0 || strcmp(arguments[1], "sync") == 0))
        return write_to_directory(strcmp(arguments[1], "sync") == 0);
    /* The list of arguments ends with NULL. */
    if ((count == 5 || count == 6) && strcmp(arguments[1], "hold") == 0)
        return hold(arguments[2], arguments[3], arguments[4], arguments[5]);
    if ((count == 5 && strcmp(arguments[1], "duplicate") == 0) || (count == 2 && strcmp(arguments[1], "erase") == 0))
        return do_job(arguments + 1);
    if (count == 5 && strcmp(arguments[1], "defragment") == 0)
        return do_job(arguments + 1);
    if ((count == 4 && strcmp(arguments[1], "send") == 0) || (count == 5 && strcmp(arguments[1], "receive") == 0))
        return do_job(arguments + 1);
    if (count >= 6 && strcmp(arguments[1], "stream") == 0 && count == (strcmp(arguments[3], "send") == 0 ? 6 : 7))
        return stream(arguments[2], arguments + 3);
    if (count == 4 && strcmp(arguments[1], "expose") == 0)
        return expose_file(arguments[2], arguments[3]);
    if (count == 5 && strcmp(arguments[1], "grow") == 0)
        return grow(arguments[2], arguments[3], arguments[4]);
    if (count == 4 && strcmp(arguments[1], "balloon") == 0)
        return balloon(arguments[2], arguments[3]);
    if (count == 3 && strcmp(arguments[1], "find-data") == 0)
        return find_data(arguments[2]);
    if (count >= 5 && strcmp(arguments[1], "copy") == 0)
        return copy_host_mount(arguments[2], arguments[3], arguments[4], arguments + 5);
    if (count == 5 && strcmp(arguments[1], "cover") == 0)
        return print_cover(arguments[2], arguments[3], arguments[4]);
    if (count >= 3 && strcmp(arguments[1], "pool") == 0)
        return run_pool_command(count - 2, arguments + 2);
    if (count >= 3 && strcmp(arguments[1], "read") == 0)
        return run_on_image(count - 2, arguments + 2);
    if (count >= 3 && strcmp(arguments[1], "confine") == 0)
        return run_confined(arguments + 2);
    if (count != 2) {
        fprintf(stderr, "usage: openebs-mounter SOCKET | hold [DEVICE TYPE OPTIONS [BYTES]] | write | sync | freeze | grow ... | balloon ... | find-data FILE | copy ... | cover ... | pool ... | read ... | confine ... | idle\n");
        return 2;
    }
    const int listener = start_listening(arguments[1]);
    if (listener < 0) {
        fprintf(stderr, "cannot listen at %s: %s\n", arguments[1], strerror(errno));
        return 1;
    }
    /* Lets the kernel remove child processes that have ended. */
    signal(SIGCHLD, SIG_IGN);
    puts("ready");
    fflush(stdout);
    struct pollfd events[] = {{.fd = listener, .events = POLLIN}, {.fd = STDIN_FILENO, .events = POLLIN}};
    for (;;) {
        if (poll(events, 2, -1) < 0 && errno != EINTR)
            return 1;
        if (events[1].revents)
            return 0;
        const int connection = events[0].revents ? accept4(listener, NULL, NULL, SOCK_CLOEXEC) : -1;
        if (connection < 0)
            continue;
        const pid_t child = fork();
        if (child == 0) {
            close(listener);
            /* The plugin detects the end of this program when all processes have closed these descriptors. */
            close(STDIN_FILENO);
            close(STDOUT_FILENO);
            close(STDERR_FILENO);
            _exit(serve(connection));
        }
        if (child < 0)
            fail(connection, "start", "a process");
        close(connection);
    }
}
