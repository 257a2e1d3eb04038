// Shows AddressSanitizer the accesses to raw buffers that the compiler leaves to the Swift standard library, which is
// not instrumented. The linker's --wrap option redirects the calls here.

#include <stdint.h>

#define SWIFT __attribute__((swiftcall))

#define GET "$sSWys5UInt8VSicig"
#define SET "$sSwys5UInt8VSicis"

SWIFT uint8_t get_byte(intptr_t index, const uint8_t *start, const uint8_t *end) __asm__("__wrap_" GET);
SWIFT void set_byte(uint8_t value, intptr_t index, uint8_t *start, uint8_t *end) __asm__("__wrap_" SET);

SWIFT uint8_t get_byte(intptr_t index, const uint8_t *start, const uint8_t *end) {
    if (index < 0 || index >= end - start) __builtin_trap();
    return start[index];
}

SWIFT void set_byte(uint8_t value, intptr_t index, uint8_t *start, uint8_t *end) {
    if (index < 0 || index >= end - start) __builtin_trap();
    start[index] = value;
}
