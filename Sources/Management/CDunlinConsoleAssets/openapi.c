// Embeds the OpenAPI document. Clang reports embedded files as dependencies, so editing one triggers a rebuild.

#include "page.h"

// Clang supports #embed in every version of C, but warns before C23.
#pragma clang diagnostic ignored "-Wc23-extensions"

static const unsigned char document[] = {
#embed "openapi.json" suffix(, 0)
};

const char *dunlin_openapi_document(void) { return (const char *)document; }
