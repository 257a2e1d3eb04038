"""Paho Python with its own network thread, or with PAHO_LOOP=asyncio, driven by an event loop as in Home Assistant."""

import asyncio
import contextlib
import os
import sys
import threading
from typing import Any

import paho.mqtt.client as mqtt
from driver import CA, CLIENT_ID, FILTER, HOST, PASSWORD, PORT, USER, read_requests, report
from paho.mqtt.enums import CallbackAPIVersion

client = mqtt.Client(CallbackAPIVersion.VERSION2, CLIENT_ID, clean_session=not CLIENT_ID)
payloads: dict[int, str] = {}
acknowledged: set[int] = set()
lock = threading.Lock()


def on_connect(*_: object) -> None:
    report("connected")
    client.subscribe(FILTER, qos=1)


def publish(topic: str, payload: str) -> None:
    identifier = client.publish(topic, payload, qos=1).mid
    payloads[identifier] = payload
    report_acknowledgements()


def on_publish(_client: object, _data: object, identifier: int, *_: object) -> None:
    with lock:
        acknowledged.add(identifier)
    report_acknowledgements()


def report_acknowledgements() -> None:
    """An acknowledgement can arrive before `client.publish` has returned the message's identifier."""
    with lock:
        for identifier in [each for each in acknowledged if each in payloads]:
            acknowledged.remove(identifier)
            report("acknowledged", payloads.pop(identifier))


def run_with_thread() -> None:
    client.connect(HOST, PORT)
    client.loop_start()
    for line in sys.stdin:
        publish(*line.split())


async def run_with_event_loop() -> None:
    """Reads once each time the socket is readable, and never asks TLS for bytes that it has already decrypted."""
    loop: Any = asyncio.get_running_loop()
    client.on_socket_open = lambda _client, _data, socket: loop.add_reader(socket, client.loop_read)
    client.on_socket_close = lambda _client, _data, socket: loop.remove_reader(socket)
    client.on_socket_register_write = lambda _client, _data, socket: loop.add_writer(socket, client.loop_write)
    client.on_socket_unregister_write = lambda _client, _data, socket: loop.remove_writer(socket)
    client.connect(HOST, PORT)
    read_requests(lambda topic, payload: loop.call_soon_threadsafe(publish, topic, payload))
    while True:
        await asyncio.sleep(1)
        if client.loop_misc() != mqtt.MQTT_ERR_SUCCESS:
            with contextlib.suppress(OSError):
                client.reconnect()


client.tls_set(CA)
client.username_pw_set(USER, PASSWORD)
client.on_connect = on_connect
client.on_publish = on_publish
client.on_subscribe = lambda *_: report("subscribed")
client.on_message = lambda _client, _data, message: report("message", message.topic, message.payload.decode())
if os.environ.get("PAHO_LOOP") == "asyncio":
    asyncio.run(run_with_event_loop())
else:
    run_with_thread()
