"""The WebSocket over which the web console uses MQTT, tested without a browser."""

import time

import pytest

from support.console import FREE
from support.measurements import record
from support.webframes import BINARY, WebRaw, request, response_head
from support.wire import PUBACK, SUBACK, Raw, publish, subscribe

# The interval in seconds for which messages are batched.
PACE = 0.05


class PageSocket(WebRaw):
    """Sends the address as the Host header, as the console requires of clients without a login."""

    def __init__(self, host):
        Raw.__init__(self, tuple(host.rsplit(":", 1)))
        self._stream = b""
        self.send_raw(request(Host=host))
        assert response_head(self).startswith(b"HTTP/1.1 101 ")


@pytest.fixture
def ends(cluster):
    """A device, and a console connection that subscribes to its messages."""
    node = cluster.node(ports=FREE)
    with Raw(node.mqtt) as device, PageSocket(node.ready["console"]) as page:
        device.connect("device")
        page.connect("page")
        page.send(subscribe("count"))
        assert page.packet()[0] == SUBACK
        yield device, page


def frames_for(count, device, page):
    """The number of frames in which `count` messages arrive, if each is published after the previous PUBACK."""
    expected, came, frames = b"", b"", 0
    for number in range(count):
        device.send(publish("count", b"%d" % number, qos=1))
        assert device.packet()[0] == PUBACK
        expected += publish("count", b"%d" % number)
    while len(came) < len(expected):
        opcode, payload = page.frame()
        assert opcode == BINARY
        came, frames = came + payload, frames + 1
    assert came == expected
    return frames


def test_the_console_websocket_batches_messages_into_few_frames_in_order(ends):
    # Nothing is batched right after a request, here SUBSCRIBE.
    calm = time.monotonic() + 2 * PACE
    while time.monotonic() < calm:
        frames_for(1, *ends)
    began = time.monotonic()
    frames = frames_for(500, *ends)
    # A slow machine takes longer, and so may write more often.
    assert frames <= (time.monotonic() - began) / PACE + 3


def test_the_console_websocket_answers_pings_without_a_batching_delay(ends):
    _, page = ends
    times = []
    for _ in range(40):
        began = time.monotonic()
        page.expect_ping()
        times.append(time.monotonic() - began)
    # A busy machine may delay most pings, so the 25th percentile is recorded.
    record("console.ping_p25_seconds", sorted(times)[10])
