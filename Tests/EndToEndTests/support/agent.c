// What agents do that are loaded into every process: they set a variable before the program begins.
#include <stdlib.h>

__attribute__((constructor)) static void begin(void) { setenv("AGENT_WAS_HERE", "1", 1); }
