// BearSSL for device.c, with the small buffers of an ESP8266. It reads these variables:
//   TLS_BUFFER  the largest record that it can receive, in bytes of plaintext; 1024 by default
//   TLS_SUITE   the number of the only cipher suite to offer
//   TLS_PIN     if set, the CA argument is a server's certificate, and only that certificate's key is trusted
#include "device.h"

#include <bearssl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { INPUT_OVERHEAD = BR_SSL_BUFSIZE_INPUT - 16384, OUTPUT_OVERHEAD = BR_SSL_BUFSIZE_OUTPUT - 16384 };

static br_ssl_client_context client;
static br_sslio_context stream;
static br_x509_decoder_context decoder;
static br_x509_trust_anchor anchor;
static int descriptor;

static int pull(void *context, unsigned char *bytes, size_t count) {
    int result = read(descriptor, bytes, count);
    return result > 0 ? result : -1;
}

static int push(void *context, const unsigned char *bytes, size_t count) { return write(descriptor, bytes, count); }

static bool check(int result) {
    if (result < 0) fprintf(stderr, "BearSSL error %d\n", br_ssl_engine_last_error(&client.eng));
    return result >= 0;
}

static void on_name(void *context, const void *bytes, size_t count) {
    anchor.dn.data = realloc(anchor.dn.data, anchor.dn.len + count);
    memcpy(anchor.dn.data + anchor.dn.len, bytes, count);
    anchor.dn.len += count;
}

static void on_certificate(void *context, const void *bytes, size_t count) {
    br_x509_decoder_push(&decoder, bytes, count);
}

static void load_anchor(const char *path) {
    br_pem_decoder_context pem;
    FILE *file = fopen(path, "r");
    br_x509_decoder_init(&decoder, on_name, NULL);
    br_pem_decoder_init(&pem);
    br_pem_decoder_setdest(&pem, on_certificate, NULL);
    for (char byte; file && fread(&byte, 1, 1, file);) {
        while (!br_pem_decoder_push(&pem, &byte, 1)) br_pem_decoder_event(&pem);
    }
    if (!br_x509_decoder_get_pkey(&decoder)) {
        fprintf(stderr, "cannot read a certificate from %s\n", path);
        exit(1);
    }
    fclose(file);
    anchor.flags = BR_X509_TA_CA;
    anchor.pkey = *br_x509_decoder_get_pkey(&decoder);
}

static void pin_key(void) {
    static br_x509_knownkey_context known;
    unsigned usages = BR_KEYTYPE_SIGN | BR_KEYTYPE_KEYX;
    if (anchor.pkey.key_type == BR_KEYTYPE_EC) br_x509_knownkey_init_ec(&known, &anchor.pkey.key.ec, usages);
    else br_x509_knownkey_init_rsa(&known, &anchor.pkey.key.rsa, usages);
    br_ssl_engine_set_x509(&client.eng, &known.vtable);
}

bool tls_start(int socket, const char *host, const char *ca_path) {
    static br_x509_minimal_context validator;
    static unsigned char input[BR_SSL_BUFSIZE_INPUT], output[512 + OUTPUT_OVERHEAD];
    size_t size = getenv("TLS_BUFFER") ? atoi(getenv("TLS_BUFFER")) : 1024;
    if (size > 16384) abort();
    if (!anchor.flags) load_anchor(ca_path);
    descriptor = socket;
    br_ssl_client_init_full(&client, &validator, &anchor, 1);
    if (getenv("TLS_PIN")) pin_key();
    if (getenv("TLS_SUITE")) br_ssl_engine_set_suites(&client.eng, &(uint16_t){atoi(getenv("TLS_SUITE"))}, 1);
    br_ssl_engine_set_buffers_bidi(&client.eng, input, size + INPUT_OVERHEAD, output, sizeof output);
    br_sslio_init(&stream, &client.eng, pull, NULL, push, NULL);
    return check(br_ssl_client_reset(&client, host, 0) ? 0 : -1);
}

bool tls_has_pending(void) { return br_ssl_engine_current_state(&client.eng) & BR_SSL_RECVAPP; }

bool tls_read(unsigned char *bytes, size_t count) { return check(br_sslio_read_all(&stream, bytes, count)); }

bool tls_write(const unsigned char *bytes, size_t count) {
    return check(br_sslio_write_all(&stream, bytes, count)) && check(br_sslio_flush(&stream));
}
