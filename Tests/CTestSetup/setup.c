#include <stdlib.h>
#include <sys/resource.h>

// Prepares a plain `swift test`, because Swift Testing has no code that runs before all tests.
__attribute__((constructor)) static void set_up(void) {
    // Tests with real timers can fail if thousands run at once.
    setenv("SWT_EXPERIMENTAL_MAXIMUM_PARALLELIZATION_WIDTH", "8", 0);

    // The brokers need more than the usual soft limit of 1,024 open files.
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) != 0) return;
    limit.rlim_cur = limit.rlim_max;
    setrlimit(RLIMIT_NOFILE, &limit);
}
