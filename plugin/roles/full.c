/*
 * Preloaded into rbd so that it can read and delete in a full pool. The client holds back each write until the pool has space, and rbd
 * sends two that change nothing:
 *
 * 1. Its check that a namespace exists, before each command. An OSD answers that if the client is told to try.
 * 2. The watch of an image that it opens for writing. `image-meta list` does so without need.
 *
 * The functions are those of Ceph's C++ interface.
 */
#define _GNU_SOURCE
#include <string.h>
#include "preload.h"

/* librbd::RBD::namespace_exists(librados::IoCtx &, const char *, bool *) */
#define NAMESPACE_EXISTS "_ZN6librbd3RBD16namespace_existsERN8librados7v14_2_05IoCtxEPKcPb"
/* librados::IoCtx::set_pool_full_try() and unset_pool_full_try() */
#define SET_FULL_TRY "_ZN8librados7v14_2_05IoCtx17set_pool_full_tryEv"
#define UNSET_FULL_TRY "_ZN8librados7v14_2_05IoCtx19unset_pool_full_tryEv"
/* librbd::RBD::open(librados::IoCtx &, librbd::Image &, const char *), and open_read_only with the name of a snapshot */
#define OPEN "_ZN6librbd3RBD4openERN8librados7v14_2_05IoCtxERNS_5ImageEPKc"
#define OPEN_READ_ONLY "_ZN6librbd3RBD14open_read_onlyERN8librados7v14_2_05IoCtxERNS_5ImageEPKcS8_"

int namespace_exists(void *rbd, void *pool, const char *name, _Bool *exists) __asm__(NAMESPACE_EXISTS);
int open_image(void *rbd, void *pool, void *image, const char *name) __asm__(OPEN);

static int lists_metadata;

__attribute__((constructor)) static void read_command(int count, char **arguments)
{
    lists_metadata = count > 2 && strcmp(arguments[1], "image-meta") == 0 && strcmp(arguments[2], "list") == 0;
}

int namespace_exists(void *rbd, void *pool, const char *name, _Bool *exists)
{
    int (*real)(void *, void *, const char *, _Bool *) = symbol(RTLD_NEXT, NAMESPACE_EXISTS);
    void (*set_full_try)(void *) = symbol(RTLD_NEXT, SET_FULL_TRY);
    void (*unset_full_try)(void *) = symbol(RTLD_NEXT, UNSET_FULL_TRY);
    set_full_try(pool);
    const int result = real(rbd, pool, name, exists);
    unset_full_try(pool);
    return result;
}

int open_image(void *rbd, void *pool, void *image, const char *name)
{
    int (*real)(void *, void *, void *, const char *) = symbol(RTLD_NEXT, OPEN);
    int (*read_only)(void *, void *, void *, const char *, const char *) = symbol(RTLD_NEXT, OPEN_READ_ONLY);
    return lists_metadata ? read_only(rbd, pool, image, name, NULL) : real(rbd, pool, image, name);
}
