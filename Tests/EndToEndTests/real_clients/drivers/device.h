// The functions that device.c needs from a TLS library. Each prints the reason for a failure to standard error.
#include <stdbool.h>
#include <stddef.h>

// Starts a connection on a blocking socket. The server's certificate must be valid for `host`.
bool tls_start(int socket, const char *host, const char *ca_path);
// Whether `tls_read` has bytes that it has already taken from the socket.
bool tls_has_pending(void);
// These transfer exactly `count` bytes.
bool tls_read(unsigned char *bytes, size_t count);
bool tls_write(const unsigned char *bytes, size_t count);
