// Embeds the sample from which `node init` writes keepalived.conf.

#include "gateway.h"

// Clang supports #embed in every version of C, but warns before C23.
#pragma clang diagnostic ignored "-Wc23-extensions"

static const unsigned char sample[] = {
#embed "../../deploy/gateway/keepalived.conf" suffix(, 0)
};

const char *dunlin_keepalived_sample(void) { return (const char *)sample; }
