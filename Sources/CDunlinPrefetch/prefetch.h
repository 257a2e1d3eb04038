#pragma once

#include <stdint.h>

/// Has the processor fetch memory into its cache, without waiting for it. Nothing is read, so any address will do.
/// Swift has no word for this.
static inline __attribute__((always_inline)) void dunlin_prefetch(uintptr_t address) {
    __builtin_prefetch((const void *)address);
}
