/*
 * Freezes the file system of a volume for a snapshot (freezer.ts). It runs in the keeper or in an initiator, so it outlives the plugin.
 *
 * The process syncs the file system, unless the second byte of the marker says that the freeze is urgent. It answers, and then
 * reads commands of one byte:
 *   f   freezes, and answers
 *   r   renews the deadline
 *   t   thaws, and answers whether the file system was frozen all the time
 * It also thaws when the connection ends, and when no command has come for DEADLINE_MS.
 * An answer is one line: "0 ", or a code and the reason.
 *
 * The kernel does not record who has frozen a file system, and does not thaw it when that process ends. Two things make up for that:
 * - The first byte of the marker, a file of the plugin, says whether the freeze is ours. If this process is killed, the plugin thaws.
 * - The witness is a child that tries to write. It gets through only after a thaw. If that was not ours, the freeze has not held, and
 *   any later one is somebody else's.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/fs.h>
#include <linux/mount.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>
#include "freeze.h"

enum { DONE = 0, FAILED = 1, FROZEN_BY_OTHERS = 6, BROKEN = 7 };
enum { THAWED = 't', FREEZING = 'b', FROZEN = 'f', URGENT = 'u' };
enum { DEADLINE_MS = 10000, POLL_MS = 10 };
/* A process that has frozen, and does not thaw for this long after the plugin has left it, is stopped or paused. */
enum { LOCK_WAIT_MS = 2000, GIVE_UP_MS = 50000 };
static const char NOT_RENEWED[] = "its freeze was not renewed in time";

static int answer(int connection, int code, const char *text)
{
    dprintf(connection, "%d %s\n", code, text);
    return code;
}

static int mark(int marker, char state)
{
    return pwrite(marker, &state, 1, 0) == 1 ? 0 : -1;
}

static char state_of(int marker)
{
    char state = THAWED;
    return pread(marker, &state, 1, 0) == 1 ? state : THAWED;
}

int is_urgent_freeze(int marker)
{
    char flag;
    return pread(marker, &flag, 1, 1) == 1 && flag == URGENT;
}

/* Unlike that of flock, this lock does not pass to the witness. So it ends exactly with the process that has frozen. */
static int lock(int marker)
{
    const struct flock whole = {.l_type = F_WRLCK, .l_whence = SEEK_SET};
    return fcntl(marker, F_SETLK, &whole);
}

/* Returns the next command other than a renewal, or 0 at the end of the connection and at the deadline. */
static char next_command(int connection)
{
    struct pollfd input = {.fd = connection, .events = POLLIN};
    char command = 'r';
    while (command == 'r')
        if (poll(&input, 1, DEADLINE_MS) != 1 || read(connection, &command, 1) != 1)
            return 0;
    return command;
}

/* The plugin sends the command of an urgent freeze in advance, and may have given up since. */
static int has_hung_up(int connection)
{
    struct pollfd input = {.fd = connection};
    return poll(&input, 1, 0) == 1 && (input.revents & POLLHUP);
}

static pid_t start_witness(int connection, int root, int marker)
{
    const pid_t witness = fork();
    if (witness != 0)
        return witness;
    /* The plugin must see the end of the connection if the parent is killed. */
    close(connection);
    /* The kernel waits for the thaw before it looks for the name, so this changes nothing. */
    unlinkat(root, ".no-such-file", 0);
    _exit(mark(marker, THAWED) < 0);
}

static int is_read_only(int root)
{
    struct statvfs found;
    return fstatvfs(root, &found) == 0 && found.f_flag & ST_RDONLY;
}

static int thaw(int root, int marker)
{
    if (state_of(marker) == THAWED)
        return -1;
    const int result = ioctl(root, FITHAW, 0);
    if (result == 0 || errno == EINVAL)
        mark(marker, THAWED);
    return result;
}

static int keep_frozen(int connection, int root, int marker)
{
    /* The kernel does not hold the writers of a read-only file system, so a witness would get through at once. */
    const pid_t witness = is_read_only(root) ? -1 : start_witness(connection, root, marker);
    if (witness < 0) {
        thaw(root, marker);
        return answer(connection, FAILED, "the file system is read-only, or the host cannot start a process");
    }
    answer(connection, DONE, "");
    const char command = next_command(connection);
    const int has_held = thaw(root, marker) == 0;
    if (state_of(marker) != THAWED)
        return answer(connection, FAILED, strerror(errno));
    if (has_held && command == 't')
        answer(connection, DONE, "");
    else
        answer(connection, BROKEN, has_held ? NOT_RENEWED : "another program has thawed its file system");
    waitpid(witness, NULL, 0);
    return DONE;
}

int serve_freeze(int connection, int mount, int marker)
{
    /* The deadline ends this process soon enough. */
    const int ignored[] = {SIGTERM, SIGINT, SIGHUP, SIGPIPE};
    for (size_t at = 0; at < sizeof ignored / sizeof *ignored; at++)
        signal(ignored[at], SIG_IGN);
    const int root = openat(mount, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (root < 0 || lock(marker) < 0)
        return answer(connection, FAILED, strerror(errno));
    /* Writers go on meanwhile, and the freeze finds little left to write. If the disk fails, the freeze reports that. */
    if (!is_urgent_freeze(marker))
        syncfs(root);
    answer(connection, DONE, "");
    if (next_command(connection) != 'f' || has_hung_up(connection))
        return answer(connection, BROKEN, NOT_RENEWED);
    if (mark(marker, FREEZING) < 0 || ioctl(root, FIFREEZE, 0) < 0) {
        const int reason = errno;
        mark(marker, THAWED);
        return answer(connection, reason == EBUSY ? FROZEN_BY_OTHERS : FAILED, strerror(reason));
    }
    mark(marker, FROZEN);
    return keep_frozen(connection, root, marker);
}

/* Mounts the device nowhere. A frozen file system exists until its thaw, even if nobody has it mounted any more. */
static int open_root(const char *device, const char *type)
{
    const int context = syscall(SYS_fsopen, type, FSOPEN_CLOEXEC);
    if (context < 0 || syscall(SYS_fsconfig, context, FSCONFIG_SET_STRING, "source", device, 0) < 0 ||
        syscall(SYS_fsconfig, context, FSCONFIG_CMD_CREATE, NULL, NULL, 0) < 0)
        return -1;
    const int mount = syscall(SYS_fsmount, context, FSMOUNT_CLOEXEC, 0);
    return mount < 0 ? -1 : openat(mount, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
}

int thaw_leftover(const char *marker_path, const char *device, const char *type)
{
    const int marker = open(marker_path, O_RDWR | O_NOFOLLOW | O_CLOEXEC);
    if (marker < 0)
        return -1;
    /* A process that lives thaws by itself. One that still waits for the freeze may find that it is somebody else's. */
    for (int waited = 0; lock(marker) < 0 && (waited < LOCK_WAIT_MS || state_of(marker) == FREEZING); waited += POLL_MS) {
        errno = ETIMEDOUT;
        if (waited >= GIVE_UP_MS)
            return -1;
        usleep(POLL_MS * 1000);
    }
    if (state_of(marker) == THAWED)
        return 0;
    const int root = open_root(device, type);
    if (root < 0)
        return -1;
    return thaw(root, marker) == 0 || state_of(marker) == THAWED ? 0 : -1;
}
