// A minimal MQTT 3.1.1 client, as in a microcontroller's firmware, for TLS libraries that have no MQTT client.
// `support.real_clients` describes the interface. Messages that are in flight when a connection ends are not resent.
#include "device.h"

#include <arpa/inet.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { CONNECT = 0x10, CONNACK = 0x20, PUBLISH = 0x30, PUBACK = 0x40, SUBSCRIBE = 0x82, SUBACK = 0x90, PINGREQ = 0xC0 };
enum { QOS_1 = 0x02, CLEAN_SESSION = 0x02, USER_AND_PASSWORD = 0xC0, KEEP_ALIVE_SECONDS = 60, HEADER_MAX = 3 };

static const char *host, *port, *ca, *user, *password, *filter, *client_id;
static unsigned char outgoing[2048], *end = outgoing + HEADER_MAX;
// The payloads of published messages by packet identifier. Identifier 1 belongs to SUBSCRIBE.
static char *in_flight[65536];
static unsigned last_identifier = 1;

static void put_number(unsigned number) {
    *end++ = number >> 8;
    *end++ = number;
}

static void put_bytes(const char *text) {
    size_t length = strlen(text);
    if (length + 8 > (size_t)(outgoing + sizeof outgoing - end)) abort();
    memcpy(end, text, length);
    end += length;
}

static void put_text(const char *text) {
    put_number(strlen(text));
    put_bytes(text);
}

// Sends the bytes of the preceding `put` calls as one packet.
static bool send_packet(unsigned char kind) {
    unsigned char *start = outgoing + HEADER_MAX;
    size_t length = end - start;
    if (length > 127) *--start = length >> 7;
    *--start = (length & 127) | (length > 127 ? 128 : 0);
    *--start = kind;
    bool is_sent = tls_write(start, end - start);
    end = outgoing + HEADER_MAX;
    return is_sent;
}

static bool on_message(unsigned char kind, const unsigned char *body, size_t length) {
    int topic_length = body[0] << 8 | body[1], start = 2 + topic_length + (kind & QOS_1 ? 2 : 0);
    printf("message %.*s %.*s\n", topic_length, body + 2, (int)length - start, body + start);
    if (!(kind & QOS_1)) return true;
    put_number(body[start - 2] << 8 | body[start - 1]);
    return send_packet(PUBACK);
}

static bool receive_packet(void) {
    static unsigned char body[65536];
    unsigned char kind, digit = 128;
    size_t length = 0;
    if (!tls_read(&kind, 1)) return false;
    for (int shift = 0; digit & 128; shift += 7) {
        if (shift > 21 || !tls_read(&digit, 1)) return false;
        length |= (size_t)(digit & 127) << shift;
    }
    if (length > sizeof body || !tls_read(body, length)) return false;
    switch (kind & 0xF0) {
    case CONNACK:
        if (body[1]) return false;
        puts("connected");
        put_number(1);
        put_text(filter);
        *end++ = 1;
        return send_packet(SUBSCRIBE);
    case SUBACK:
        puts("subscribed");
        return true;
    case PUBACK:
        printf("acknowledged %s\n", in_flight[body[0] << 8 | body[1]]);
        return true;
    case PUBLISH:
        return on_message(kind, body, length);
    default:
        return true;
    }
}

static bool publish_input_line(void) {
    char line[600], topic[256], payload[256];
    if (!fgets(line, sizeof line, stdin) || sscanf(line, "%255s %255s", topic, payload) != 2) exit(0);
    last_identifier = last_identifier == 65535 ? 2 : last_identifier + 1;
    free(in_flight[last_identifier]);
    in_flight[last_identifier] = strdup(payload);
    put_text(topic);
    put_number(last_identifier);
    put_bytes(payload);
    return send_packet(PUBLISH | QOS_1);
}

// Returns when the connection has failed.
static void serve(int connection) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(atoi(port)), .sin_addr = {inet_addr(host)}};
    if (connect(connection, (struct sockaddr *)&address, sizeof address)) {
        perror("connect");
        return;
    }
    if (!tls_start(connection, host, ca)) return;
    put_text("MQTT");
    *end++ = 4;
    *end++ = USER_AND_PASSWORD | (*client_id ? 0 : CLEAN_SESSION);
    put_number(KEEP_ALIVE_SECONDS);
    put_text(client_id);
    put_text(user);
    put_text(password);
    for (bool is_open = send_packet(CONNECT) && receive_packet(); is_open;) {
        struct pollfd sources[] = {{connection, POLLIN}, {STDIN_FILENO, POLLIN}};
        if (tls_has_pending()) is_open = receive_packet();
        else if (poll(sources, 2, KEEP_ALIVE_SECONDS * 1000) == 0) is_open = send_packet(PINGREQ);
        else if (sources[0].revents) is_open = receive_packet();
        else if (sources[1].revents) is_open = publish_input_line();
    }
}

int main(int count, char **arguments) {
    if (count != 8) return 2;
    host = arguments[1], port = arguments[2], ca = arguments[3], user = arguments[4], password = arguments[5];
    filter = arguments[6], client_id = arguments[7];
    signal(SIGPIPE, SIG_IGN);
    setvbuf(stdout, NULL, _IOLBF, 0);
    // `poll` would not see lines in a buffer.
    setvbuf(stdin, NULL, _IONBF, 0);
    for (;; sleep(1)) {
        int connection = socket(AF_INET, SOCK_STREAM, 0);
        serve(connection);
        close(connection);
    }
}
