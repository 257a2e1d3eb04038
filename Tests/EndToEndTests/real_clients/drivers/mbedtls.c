// Mbed TLS for device.c, with its default configuration.
#include "device.h"

#include <mbedtls/net_sockets.h>
#include <mbedtls/ssl.h>
#include <mbedtls/version.h>
#include <stdio.h>
#include <sys/random.h>
#if MBEDTLS_VERSION_MAJOR >= 3
#include <psa/crypto.h>
#endif

static mbedtls_ssl_context client;

static int fill_randomly(void *context, unsigned char *bytes, size_t count) {
    return getrandom(bytes, count, 0) == (ssize_t)count ? 0 : -1;
}

static bool check(int result) {
    if (result < 0) fprintf(stderr, "Mbed TLS error -0x%x\n", -result);
    return result >= 0;
}

bool tls_start(int socket, const char *host, const char *ca_path) {
    static mbedtls_ssl_config settings;
    static mbedtls_x509_crt ca;
    static mbedtls_net_context network;
#if MBEDTLS_VERSION_MAJOR >= 3
    psa_crypto_init();
#endif
    mbedtls_ssl_free(&client);
    mbedtls_ssl_config_free(&settings);
    mbedtls_x509_crt_free(&ca);
    mbedtls_ssl_init(&client);
    mbedtls_ssl_config_init(&settings);
    mbedtls_x509_crt_init(&ca);
    mbedtls_ssl_config_defaults(&settings, MBEDTLS_SSL_IS_CLIENT, MBEDTLS_SSL_TRANSPORT_STREAM,
                                MBEDTLS_SSL_PRESET_DEFAULT);
    mbedtls_ssl_conf_rng(&settings, fill_randomly, NULL);
    mbedtls_ssl_conf_ca_chain(&settings, &ca, NULL);
    network.fd = socket;
    mbedtls_ssl_set_bio(&client, &network, mbedtls_net_send, mbedtls_net_recv, NULL);
    return check(mbedtls_x509_crt_parse_file(&ca, ca_path)) && check(mbedtls_ssl_setup(&client, &settings)) &&
           check(mbedtls_ssl_set_hostname(&client, host)) && check(mbedtls_ssl_handshake(&client));
}

bool tls_has_pending(void) { return mbedtls_ssl_check_pending(&client); }

bool tls_read(unsigned char *bytes, size_t count) {
    while (count > 0) {
        int result = mbedtls_ssl_read(&client, bytes, count);
        // Version 3 returns one of these after a TLS 1.3 session ticket.
        if (result == MBEDTLS_ERR_SSL_WANT_READ) continue;
#ifdef MBEDTLS_ERR_SSL_RECEIVED_NEW_SESSION_TICKET
        if (result == MBEDTLS_ERR_SSL_RECEIVED_NEW_SESSION_TICKET) continue;
#endif
        if (result == 0 || !check(result)) return false;
        bytes += result;
        count -= result;
    }
    return true;
}

// The packets of device.c are smaller than a record, so each is written at once.
bool tls_write(const unsigned char *bytes, size_t count) { return check(mbedtls_ssl_write(&client, bytes, count)); }
