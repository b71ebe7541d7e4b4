/* The iSCSI login as both sides see it: the initiator (login.c) and the target (writer.c). */
#include <stddef.h>
#include <stdint.h>

/* Headers of RFC 7143, 11.12, 11.13 and 11.15. */
enum { HEADER_BYTES = 48, OPCODE = 0x3f, LOGIN_REQUEST = 0x03, LOGIN_RESPONSE = 0x23, LOGOUT_RESPONSE = 0x26 };
enum { FLAGS = 1, DATA_LENGTH = 5, ISID = 8, TAG = 16, STATUS = 36 };
enum { TRANSIT = 0x80, SECURITY = 0, FULL_FEATURE = 3, REDIRECT = 1 };

/* Returns the length of the data that follows a header, without its padding. */
static inline size_t data_length(const uint8_t *header)
{
    return (size_t)header[DATA_LENGTH] << 16 | (size_t)header[DATA_LENGTH + 1] << 8 | header[DATA_LENGTH + 2];
}

static inline size_t padded(size_t length) { return (length + 3) & ~(size_t)3; }

/*
 * An initiator process identifies itself in the ISID: RANDOM_ISID and the number of logins that it has completed, then a random
 * number. So a process without history has 0 logins. After MAX_LOGINS the number continues with 1.
 */
enum { PROCESS_BYTES = 5, RANDOM_ISID = 0x80, MAX_LOGINS = 0x3f };

static inline int after_login(int logins) { return logins % MAX_LOGINS + 1; }

/* Reasons for which the target refuses a login after the password was right: class and detail of the status. */
enum {
    /* Another process was admitted since, so this one must never write again. */
    REPLACED = 0x0202,
    /* Another process is connected, or was a moment ago. */
    IN_USE = 0x0301,
    TRY_AGAIN = 0x0302,
};
/* The initiator ends with these exit codes if the target refuses it for the first two reasons (Initiator.pm). */
enum { EXIT_REPLACED = 70, EXIT_IN_USE = 71 };
/* The target ends with this exit code if it has missed logins of the initiator (Target.pm). */
enum { EXIT_OUTDATED = 72 };
