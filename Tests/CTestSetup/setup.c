#include <sys/resource.h>

// `swift test` starts hundreds of brokers at once, which need more than the usual soft limit of 1,024 open files. Swift
// Testing has no code that runs before all tests.
__attribute__((constructor)) static void raise_file_limit(void) {
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) != 0) return;
    limit.rlim_cur = limit.rlim_max;
    setrlimit(RLIMIT_NOFILE, &limit);
}
