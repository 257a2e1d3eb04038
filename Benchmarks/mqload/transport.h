/*
 * TLS and WebSocket: a part of mqload.c when it is built with -DMQLOAD_TLS.
 *
 * OpenSSL works on memory, not on the socket, so that a turn of a connection takes one read and one
 * write as it does over plain TCP.  The broker's certificate is not checked: that would only cost the
 * generator time.
 */
#include <openssl/err.h>
#include <openssl/ssl.h>

/* With a record that the read before left unfinished, this fits into the room that conn_read makes. */
#define WIRE_CHUNK (RX_CHUNK / 4)

struct bytes { uint8_t *b; size_t n, cap; };

struct transport {
    SSL *ssl;
    SSL_SESSION *session; /* of this client's connection before */
    struct bytes wire;    /* for the socket, which has taken `sent` of them */
    size_t sent;
    bool secured, asked, upgraded;
    uint32_t answer_len, answer_tail; /* of the HTTP answer: its bytes so far, and the last four */
    uint8_t head[10], head_len, opcode;
    uint64_t frame_left;
};

static SSL_CTX *tls_context;

static uint8_t *bytes_add(struct bytes *v, size_t n)
{
    if (v->n + n > v->cap) v->b = xrealloc(v->b, v->cap = (v->n + n) * 2);
    v->n += n;
    return v->b + v->n - n;
}

static void transport_setup(void)
{
    if (!o.tls) return;
    tls_context = SSL_CTX_new(TLS_client_method());
    /* One version, cipher and group are offered, so that all brokers do the same work. */
    if (!tls_context || !SSL_CTX_set_min_proto_version(tls_context, TLS1_3_VERSION) ||
        !SSL_CTX_set_ciphersuites(tls_context, "TLS_AES_128_GCM_SHA256") || !SSL_CTX_set1_groups_list(tls_context, "X25519"))
        die("OpenSSL: %s", ERR_error_string(ERR_get_error(), NULL));
    SSL_CTX_set_mode(tls_context, SSL_MODE_RELEASE_BUFFERS);
}

static void transport_open(struct conn *c)
{
    if (!o.tls && !o.ws) return;
    if (!c->transport) c->transport = xcalloc(1, sizeof *c->transport);
    if (!o.tls) return;
    struct transport *t = c->transport;
    BIO *in = BIO_new(BIO_s_mem()), *out = BIO_new(BIO_s_mem());
    t->ssl = SSL_new(tls_context);
    if (!t->ssl || !in || !out) die("out of memory (TLS)");
    SSL_set_bio(t->ssl, in, out);
    if (t->session) SSL_set_session(t->ssl, t->session);
    SSL_set_connect_state(t->ssl);
    SSL_do_handshake(t->ssl);
}

static void transport_close(struct conn *c)
{
    struct transport *t = c->transport;
    if (!t) return;
    if (t->ssl) {
        SSL_SESSION_free(t->session);
        t->session = SSL_get1_session(t->ssl);
        /* OpenSSL spoils the session of a connection that it thinks was broken off. */
        SSL_set_shutdown(t->ssl, SSL_SENT_SHUTDOWN | SSL_RECEIVED_SHUTDOWN);
        SSL_free(t->ssl);
    }
    free(t->wire.b);
    *t = (struct transport){.session = t->session};
}

static void transport_put(struct transport *t, const void *b, size_t n)
{
    if (!t->ssl) memcpy(bytes_add(&t->wire, n), b, n);
    else if (SSL_write(t->ssl, b, (int)n) <= 0) die("TLS: %s", ERR_error_string(ERR_get_error(), NULL));
}

static void ws_ask(struct conn *c)
{
    char request[320];
    int n = snprintf(request, sizeof request,
                     "GET /mqtt HTTP/1.1\r\nHost: %s\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
                     "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n"
                     "Sec-WebSocket-Protocol: mqtt\r\n\r\n", host_of(c)->txt);
    transport_put(c->transport, request, (size_t)n);
    c->transport->asked = true;
}

/* Each packet gets a frame of its own: one frame for all would hide what a frame costs the broker. */
static void ws_put(struct conn *c, const uint8_t *p, const uint8_t *end)
{
    static _Thread_local struct bytes frames;
    frames.n = 0;
    while (p < end) {
        uint64_t n = 0;
        uint32_t header = 1;
        do n |= (uint64_t)(p[header] & 127) << 7 * (header - 1); while (p[header++] & 128);
        n += header;
        uint32_t extra = n < 126 ? 0 : n < 65536 ? 2 : 8;
        uint8_t *q = bytes_add(&frames, 6 + extra + n);
        *q++ = 0x82;
        *q++ = (uint8_t)(0x80 | (extra == 0 ? n : extra == 2 ? 126 : 127));
        while (extra--) *q++ = (uint8_t)(n >> 8 * extra);
        uint32_t mask = (uint32_t)rnd(c->w);
        memcpy(q, &mask, 4);
        for (uint64_t i = 0; i < n; i++) q[4 + i] = p[i] ^ q[i & 3];
        p += n;
    }
    transport_put(c->transport, frames.b, frames.n);
}

/* Leaves only MQTT's bytes in b and returns how many they are; -1 if the broker refuses or closes.
 * Pings get no answer: a run is over before a broker misses one. */
static ssize_t ws_take(struct conn *c, uint8_t *b, size_t n)
{
    static const char accepted[] = "HTTP/1.1 101";
    struct transport *t = c->transport;
    size_t i = 0, kept = 0;
    for (; i < n && !t->upgraded; i++, t->answer_len++) {
        if (t->answer_len < sizeof accepted - 1 && b[i] != accepted[t->answer_len]) return -1;
        t->answer_tail = t->answer_tail << 8 | b[i];
        if (t->answer_tail == 0x0d0a0d0a) { t->upgraded = true; mark_dirty(c); }
    }
    while (i < n) {
        if (t->frame_left) {
            size_t k = n - i < t->frame_left ? n - i : t->frame_left;
            if (t->opcode < 8) { memmove(b + kept, b + i, k); kept += k; }
            t->frame_left -= k;
            i += k;
            continue;
        }
        t->head[t->head_len++] = b[i++];
        if (t->head_len < 2) continue;
        t->opcode = t->head[0] & 15;
        if (t->opcode == 8 || t->head[1] & 128) return -1;
        int extra = t->head[1] < 126 ? 0 : t->head[1] == 126 ? 2 : 8;
        if (t->head_len < 2 + extra) continue;
        t->frame_left = extra ? 0 : t->head[1];
        for (int k = 0; k < extra; k++) t->frame_left = t->frame_left << 8 | t->head[2 + k];
        t->head_len = 0;
    }
    return (ssize_t)kept;
}

/* Replaces the n bytes in b by what they say and returns how many that is; -1 if TLS has ended. */
static ssize_t tls_take(struct conn *c, uint8_t *b, size_t n, size_t room)
{
    struct transport *t = c->transport;
    if (BIO_write(SSL_get_rbio(t->ssl), b, (int)n) <= 0) die("out of memory (TLS)");
    size_t got = 0;
    int k;
    while ((k = SSL_read(t->ssl, b + got, (int)(room - got))) > 0) got += (size_t)k;
    if (SSL_get_error(t->ssl, k) != SSL_ERROR_WANT_READ) { ERR_clear_error(); return -1; }
    if (!t->secured && SSL_is_init_finished(t->ssl)) {
        t->secured = true;
        if (SSL_session_reused(t->ssl)) ADD(c->w->resumed, 1);
    }
    if (BIO_ctrl_pending(SSL_get_wbio(t->ssl))) mark_dirty(c);
    return (ssize_t)got;
}

/* As recv, for MQTT's bytes. */
static ssize_t transport_recv(struct conn *c, uint8_t *b, size_t room)
{
    if (!c->transport) return recv(c->fd, b, room, 0);
    ssize_t k = recv(c->fd, b, WIRE_CHUNK, 0);
    if (k <= 0) return k;
    if (o.tls) k = tls_take(c, b, (size_t)k, room);
    if (o.ws && k > 0) k = ws_take(c, b, (size_t)k);
    if (k > 0) return k;
    errno = k ? EPROTO : EAGAIN;
    return -1;
}

/* Sends the packets that wait.  False if some still do, for a handshake or for the socket. */
static bool transport_flush(struct conn *c)
{
    struct transport *t = c->transport;
    if (!t) return true;
    bool writable = !o.tls || t->secured, ready = writable && (!o.ws || t->upgraded);
    if (writable && o.ws && !t->asked) ws_ask(c);
    do {
        /* While the socket is full, packets stay where the publisher's pump sees them and pauses. */
        if (ready && !t->wire.n && c->opos < c->olen) {
            if (o.ws) ws_put(c, c->ob + c->opos, c->ob + c->olen);
            else transport_put(t, c->ob + c->opos, c->olen - c->opos);
            c->opos = c->olen;
        }
        size_t sealed = t->ssl ? BIO_ctrl_pending(SSL_get_wbio(t->ssl)) : 0;
        if (sealed) BIO_read(SSL_get_wbio(t->ssl), bytes_add(&t->wire, sealed), (int)sealed);
        while (t->sent < t->wire.n) {
            ssize_t k = send(c->fd, t->wire.b + t->sent, t->wire.n - t->sent, MSG_NOSIGNAL);
            if (k >= 0) t->sent += (size_t)k;
            else if (errno == EAGAIN) { conn_set_out(c, 1); return false; }
            else if (errno != EINTR) { conn_dead(c, true); return false; }
        }
        t->sent = t->wire.n = 0;
    } while (ready && c->opos < c->olen);
    conn_set_out(c, 0);
    return ready;
}
