/* Finds the functions that the preloaded libraries replace or call. */
#include <dlfcn.h>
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

/* QEMU loads libiscsi together with a module, where RTLD_NEXT does not find it. */
static inline void *libiscsi_symbol(const char *name) { return symbol(dlopen("libiscsi.so.7", RTLD_NOW), name); }
