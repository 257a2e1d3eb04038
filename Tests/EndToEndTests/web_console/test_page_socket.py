"""The WebSocket by which the page speaks MQTT, without a browser."""

import time

import pytest

from support.console import FREE
from support.measurements import record
from support.webframes import BINARY, WebRaw, request, response_head
from support.wire import PUBACK, SUBACK, Raw, publish, subscribe

# For so many seconds messages collect.
PACE = 0.05


class PageSocket(WebRaw):
    """It names the host by its address, as the console demands of who has no login."""

    def __init__(self, host):
        Raw.__init__(self, tuple(host.rsplit(":", 1)))
        self._stream = b""
        self.send_raw(request(Host=host))
        assert response_head(self).startswith(b"HTTP/1.1 101 ")


@pytest.fixture
def ends(cluster):
    """A device, and a page that listens to it."""
    node = cluster.node(ports=FREE)
    with Raw(node.mqtt) as device, PageSocket(node.ready["console"]) as page:
        device.connect("device")
        page.connect("page")
        page.send(subscribe("count"))
        assert page.packet()[0] == SUBACK
        yield device, page


def frames_for(count, device, page):
    """In how many frames so many messages come, each published when the one before is acknowledged."""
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


def test_messages_come_in_order_and_in_few_frames(ends):
    # Right after a request, here SUBSCRIBE, nothing collects.
    calm = time.monotonic() + 2 * PACE
    while time.monotonic() < calm:
        frames_for(1, *ends)
    began = time.monotonic()
    frames = frames_for(500, *ends)
    # A slow machine takes longer, and so may write more often.
    assert frames <= (time.monotonic() - began) / PACE + 3


def test_answers_do_not_collect(ends):
    _, page = ends
    times = []
    for _ in range(40):
        began = time.monotonic()
        page.expect_ping()
        times.append(time.monotonic() - began)
    # A busy machine may hold up most of them.
    record("console.ping_p25_seconds", sorted(times)[10])
