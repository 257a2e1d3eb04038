// Embeds the samples from which `node init` configures keepalived.

#include "gateway.h"

// Clang supports #embed in every version of C, but warns before C23.
#pragma clang diagnostic ignored "-Wc23-extensions"

static const unsigned char sample[] = {
#embed "../../../deploy/gateway/keepalived.conf" suffix(, 0)
};

static const unsigned char drop_in[] = {
#embed "../../../deploy/gateway/keepalived.service.conf" suffix(, 0)
};

const char *dunlin_keepalived_drop_in(void) { return (const char *)drop_in; }

const char *dunlin_keepalived_sample(void) { return (const char *)sample; }
