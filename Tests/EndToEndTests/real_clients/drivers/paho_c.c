// The asynchronous client of Paho C. `support.real_clients` describes the interface.
#include <MQTTAsync.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static MQTTAsync client;

static void on_subscribed(void *context, MQTTAsync_successData *response) { puts("subscribed"); }

static void on_connected(void *filter, char *cause) {
    MQTTAsync_responseOptions options = MQTTAsync_responseOptions_initializer;
    options.onSuccess = on_subscribed;
    puts("connected");
    MQTTAsync_subscribe(client, filter, 1, &options);
}

static void on_refused(void *context, MQTTAsync_failureData *response) {
    fprintf(stderr, "cannot connect: %d %s\n", response->code, response->message ? response->message : "");
}

static int on_message(void *context, char *topic, int topic_length, MQTTAsync_message *message) {
    printf("message %s %.*s\n", topic, message->payloadlen, (char *)message->payload);
    MQTTAsync_freeMessage(&message);
    MQTTAsync_free(topic);
    return 1;
}

static void on_acknowledged(void *payload, MQTTAsync_successData *response) {
    printf("acknowledged %s\n", (char *)payload);
    free(payload);
}

int main(int count, char **arguments) {
    if (count != 8) return 2;
    char *client_id = arguments[7], address[300], topic[256], payload[256];
    setvbuf(stdout, NULL, _IOLBF, 0);
    snprintf(address, sizeof address, "ssl://%s:%s", arguments[1], arguments[2]);
    if (MQTTAsync_create(&client, address, client_id, MQTTCLIENT_PERSISTENCE_NONE, NULL)) return 1;
    MQTTAsync_setCallbacks(client, NULL, NULL, on_message, NULL);
    MQTTAsync_setConnected(client, arguments[6], on_connected);

    MQTTAsync_SSLOptions tls = MQTTAsync_SSLOptions_initializer;
    tls.trustStore = arguments[3];
    MQTTAsync_connectOptions options = MQTTAsync_connectOptions_initializer;
    options.ssl = &tls;
    options.username = arguments[4];
    options.password = arguments[5];
    options.cleansession = !*client_id;
    options.automaticReconnect = 1;
    options.onFailure = on_refused;
    if (MQTTAsync_connect(client, &options)) return 1;

    while (scanf("%255s %255s", topic, payload) == 2) {
        MQTTAsync_responseOptions response = MQTTAsync_responseOptions_initializer;
        response.onSuccess = on_acknowledged;
        response.context = strdup(payload);
        // The library refuses messages while it is disconnected.
        if (MQTTAsync_send(client, topic, strlen(payload), payload, 1, 0, &response)) free(response.context);
    }
}
