// Tells ThreadSanitizer about synchronization inside the Swift runtime, which is not instrumented. The linker's --wrap
// option redirects the calls here.

#include <sanitizer/tsan_interface.h>
#include <stdint.h>

#define SWIFT __attribute__((swiftcall))
#define SELF __attribute__((swift_context))
#define ASYNC __attribute__((swiftasynccall))
#define CONTEXT __attribute__((swift_async_context))

// The slow paths of a contended Synchronization.Mutex.

#define LOCK "$s15Synchronization12_MutexHandleV9_lockSlowyys6UInt32VF"
#define UNLOCK "$s15Synchronization12_MutexHandleV11_unlockSlowyyF"

SWIFT void real_lock(uint32_t thread, SELF void *mutex) __asm__("__real_" LOCK);
SWIFT void real_unlock(SELF void *mutex) __asm__("__real_" UNLOCK);
SWIFT void lock(uint32_t thread, SELF void *mutex) __asm__("__wrap_" LOCK);
SWIFT void unlock(SELF void *mutex) __asm__("__wrap_" UNLOCK);

SWIFT void lock(uint32_t thread, SELF void *mutex) {
    real_lock(thread, mutex);
    __tsan_acquire(mutex);
}

SWIFT void unlock(SELF void *mutex) {
    __tsan_release(mutex);
    real_unlock(mutex);
}

// Resuming a continuation releases its task, but the runtime acquires the task only if it had to suspend.

// The start of the runtime's AsyncContext.
struct context {
    struct context *parent;
    ASYNC void (*resume)(CONTEXT struct context *);
};

SWIFT void *swift_task_getCurrent(void);
SWIFT void __real_swift_task_dealloc(void *memory);
ASYNC void __real_swift_continuation_await(struct context *context);

static _Thread_local struct context awaited;

static ASYNC void resume_without_suspending(CONTEXT struct context *context) {
    __tsan_acquire(swift_task_getCurrent());
    return awaited.resume(context);
}

// A task that suspends is resumed through its own copy of the pointer, so the replacement runs only on this thread.
ASYNC void __wrap_swift_continuation_await(struct context *context) {
    awaited.resume = context->resume;
    context->resume = resume_without_suspending;
    return __real_swift_continuation_await(context);
}

// This follows each async call, and so covers the continuations that the standard library awaits.
SWIFT void __wrap_swift_task_dealloc(void *memory) {
    void *task = swift_task_getCurrent();
    if (task) __tsan_acquire(task);
    __real_swift_task_dealloc(memory);
}

// Swift reports each inout argument as a write. An empty value, such as SystemRandomNumberGenerator, has an arbitrary
// address, on which the sanitizer crashes unless it lies between the program's code and the end of the address space.

extern char etext;
void __real___tsan_external_write(void *address, void *caller, void *tag);

void __wrap___tsan_external_write(void *address, void *caller, void *tag) {
    uintptr_t start = (uintptr_t)&etext;
    if ((uintptr_t)address < start || (uintptr_t)address > UINTPTR_MAX >> __builtin_clzl(start)) return;
    __real___tsan_external_write(address, caller ? caller : __builtin_return_address(0), tag);
}
