// Preloaded by instructions.py. Valgrind 3.19 writes to the mask that is passed to sigsuspend, and crashes because
// libdispatch passes one in read-only memory.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <signal.h>

int sigsuspend(const sigset_t *mask)
{
    int (*original)(const sigset_t *) = dlsym(RTLD_NEXT, "sigsuspend");
    sigset_t copy = *mask;
    return original(&copy);
}
