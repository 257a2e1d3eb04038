"""Delays Ethernet frames in user space, because not every kernel has the netem queueing discipline."""

import fcntl
import os
import select
import struct
import threading
import time
from collections import deque

# Of <linux/if_tun.h>.
_TUNSETIFF, _IFF_TAP, _IFF_NO_PI = 0x4004_54CA, 0x0002, 0x1000
_FRAME_BYTES_MAX = 2048


def _open_tap(name: str) -> int:
    descriptor = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(descriptor, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TAP | _IFF_NO_PI))
    return descriptor


class DelayLine:
    """Two interfaces in the caller's network namespace. A frame that enters one leaves the other after `seconds`.

    Unlike a TCP proxy, this also delays TCP's acknowledgements, so the sender sees the whole round trip.
    """

    INTERFACES = ("delay0", "delay1")

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._taps = [_open_tap(name) for name in self.INTERFACES]
        self._stop = os.eventfd(0)
        self._thread = threading.Thread(target=self._forward, daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Removes the interfaces and discards the frames in transit."""
        os.eventfd_write(self._stop, 1)
        self._thread.join()
        for descriptor in (*self._taps, self._stop):
            os.close(descriptor)

    def _forward(self) -> None:
        opposite = dict(zip(self._taps, reversed(self._taps), strict=True))
        in_transit: deque[tuple[float, int, bytes]] = deque()
        poller = select.poll()
        for descriptor in (*self._taps, self._stop):
            poller.register(descriptor, select.POLLIN)
        while True:
            timeout = max(0, in_transit[0][0] - time.monotonic()) * 1000 if in_transit else None
            for source, _ in poller.poll(timeout):
                if source == self._stop:
                    return
                frame = os.read(source, _FRAME_BYTES_MAX)
                in_transit.append((time.monotonic() + self._seconds, opposite[source], frame))
            while in_transit and in_transit[0][0] <= time.monotonic():
                _, target, frame = in_transit.popleft()
                os.write(target, frame)
