/*
 * Preloaded into rbd so that it can read and delete in a namespace of a full pool.
 *
 * Before each command, rbd checks that the namespace exists. librbd sends that check as a write, so the client holds it back until the
 * pool has space. It changes nothing, so an OSD answers it if the client is told to try. These are functions of Ceph's C++ interface.
 */
#define _GNU_SOURCE
#include "preload.h"

/* librbd::RBD::namespace_exists(librados::IoCtx &, const char *, bool *) */
#define NAMESPACE_EXISTS "_ZN6librbd3RBD16namespace_existsERN8librados7v14_2_05IoCtxEPKcPb"
/* librados::IoCtx::set_pool_full_try() and unset_pool_full_try() */
#define SET_FULL_TRY "_ZN8librados7v14_2_05IoCtx17set_pool_full_tryEv"
#define UNSET_FULL_TRY "_ZN8librados7v14_2_05IoCtx19unset_pool_full_tryEv"

int namespace_exists(void *rbd, void *pool, const char *name, _Bool *exists) __asm__(NAMESPACE_EXISTS);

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
