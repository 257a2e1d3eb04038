// Gives a process the clocks and boot ID of a simulated host.
//
// HOST_CLOCK names a file with two 64-bit offsets in seconds, for the date and for the monotonic clock. They may change
// while the process runs. HOST_BOOT_ID names a file that replaces the kernel's boot ID.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <unistd.h>

#define ORIGINAL(name)                                                                                                 \
    static typeof(&name) original;                                                                                     \
    if (!original) original = dlsym(RTLD_NEXT, #name)

static clockid_t timer_clocks[UINT16_MAX + 1];

static int64_t offset(clockid_t clock) {
    static const volatile int64_t *offsets;
    if (!offsets) {
        int file = open(getenv("HOST_CLOCK"), O_RDONLY | O_CLOEXEC);
        offsets = mmap(NULL, 2 * sizeof *offsets, PROT_READ, MAP_SHARED, file, 0);
        close(file);
    }
    switch (clock) {
    case CLOCK_REALTIME:
    case CLOCK_REALTIME_COARSE: return offsets[0];
    case CLOCK_MONOTONIC:
    case CLOCK_MONOTONIC_COARSE:
    case CLOCK_MONOTONIC_RAW:
    case CLOCK_BOOTTIME: return offsets[1];
    default: return 0;
    }
}

static struct timespec for_kernel(struct timespec deadline, clockid_t clock) {
    if (__builtin_sub_overflow(deadline.tv_sec, offset(clock), &deadline.tv_sec)) deadline.tv_sec = INT32_MAX;
    if (deadline.tv_sec < 1) deadline.tv_sec = 1;
    return deadline;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    ORIGINAL(clock_gettime);
    int result = original(clock, now);
    if (result == 0) now->tv_sec += offset(clock);
    return result;
}

int gettimeofday(struct timeval *restrict now, void *restrict zone) {
    struct timespec exact;
    (void)zone;
    clock_gettime(CLOCK_REALTIME, &exact);
    TIMESPEC_TO_TIMEVAL(now, &exact);
    return 0;
}

time_t time(time_t *seconds) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (seconds) *seconds = now.tv_sec;
    return now.tv_sec;
}

int timerfd_create(clockid_t clock, int flags) {
    ORIGINAL(timerfd_create);
    int timer = original(clock, flags);
    timer_clocks[(uint16_t)timer] = clock;
    return timer;
}

int timerfd_settime(int timer, int flags, const struct itimerspec *setting, struct itimerspec *previous) {
    ORIGINAL(timerfd_settime);
    struct itimerspec converted = *setting;
    if (flags & TFD_TIMER_ABSTIME && setting->it_value.tv_sec)
        converted.it_value = for_kernel(setting->it_value, timer_clocks[(uint16_t)timer]);
    return original(timer, flags, &converted, previous);
}

int sem_timedwait(sem_t *semaphore, const struct timespec *deadline) {
    ORIGINAL(sem_timedwait);
    struct timespec converted = for_kernel(*deadline, CLOCK_REALTIME);
    return original(semaphore, &converted);
}

int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *deadline) {
    // glibc has no function that returns the clock of a condition variable.
    clockid_t clock = condition->__data.__wrefs & 2 ? CLOCK_MONOTONIC : CLOCK_REALTIME;
    struct timespec converted = for_kernel(*deadline, clock);
    return pthread_cond_clockwait(condition, mutex, clock, &converted);
}

FILE *fopen(const char *path, const char *mode) {
    ORIGINAL(fopen);
    return original(strcmp(path, "/proc/sys/kernel/random/boot_id") ? path : getenv("HOST_BOOT_ID"), mode);
}
