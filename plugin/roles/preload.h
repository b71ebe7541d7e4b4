/* Finds the functions that the preloaded libraries replace or call. */
#include <dlfcn.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <unistd.h>

/* Ends the program if the function is missing, so that this fails before any data is read or written. */
static void *symbol(void *library, const char *name)
{
    void *found = library ? dlsym(library, name) : NULL;
    if (!found) {
        fprintf(stderr, "openebs: function %s is missing: its library is not the version that the image was built for\n", name);
        _exit(127);
    }
    return found;
}

/* Starts a thread that gets none of the program's signals. Returns 0, or the number of the error. */
static inline int start_thread(void *(*run)(void *), void *argument)
{
    pthread_t thread;
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    const int result = pthread_create(&thread, NULL, run, argument);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return result;
}

/* QEMU loads libiscsi together with a module, where RTLD_NEXT does not find it. */
static inline void *libiscsi_symbol(const char *name) { return symbol(dlopen("libiscsi.so.7", RTLD_NOW), name); }
