#pragma once

#include <stddef.h>

/// A file of the page that a node serves.
struct dunlin_page_file {
  /// Its address behind the slash; empty for the page itself.
  const char *_Nonnull name;
  const char *_Nonnull type;
  const unsigned char *_Nonnull bytes;
  size_t count;
};

/// The files, one after the other; null behind the last one.
const struct dunlin_page_file *_Nullable dunlin_page_file(size_t index);

/// The contents of openapi.json as a static, null-terminated UTF-8 string.
const char *_Nonnull dunlin_openapi_document(void);
