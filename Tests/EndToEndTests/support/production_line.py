"""Clients that stay connected to an aging site, and keep an account of everything that they send and receive."""

import contextlib
import itertools
import socket
import threading

from support.dunlin import until
from support.durable import Flow, Refused
from support.releases import Releases
from support.wire import (
    CONNACK,
    DISCONNECT,
    PUBACK,
    PUBCOMP,
    PUBREC,
    PUBREL,
    SUBACK,
    binary,
    connect,
    packet,
    properties,
    publish,
    subscribe,
    text,
    u16,
    u32,
)

COUNT = "line/count"
# The CONNACK codes of MQTT 3 and 5 that ask a client to try again or elsewhere.
TEMPORARY_REFUSALS = {0x03, 0x88, 0x89, 0x9C}
# How long a client waits for a packet before it looks for other work. This also paces the publisher.
POLL_SECONDS = 0.05
# The packet identifier of a client's state messages and subscriptions. The numbers use lower ones.
OWN_IDENTIFIER = 65_535


class Connection(Flow):
    """Has a QoS 1 will, and no keep alive, because the site's clocks jump."""

    def __init__(self, box, client_id, version, will_topic, is_persistent):
        self.version = version
        self.releases = Releases(client_id)
        self._data = b""
        self._socket = box.connection()
        flags = 0x0C | (0x20 if is_persistent else 0x02)
        will = (properties() if version == 5 else b"") + text(will_topic) + binary(b"offline")
        expiry = b"\x11" + u32(0xFFFF_FFFF if is_persistent else 0)
        with contextlib.ExitStack() as on_failure:
            on_failure.callback(self.close)
            self.send(connect(client_id, version=version, flags=flags, props=expiry, rest=will))
            kind, body = self.packet()
            assert kind == CONNACK, f"{client_id}: {kind:#x} {body.hex()}"
            if body[1]:
                raise Refused(client_id, body[1])
            on_failure.pop_all()
        self.session_present = body[0] == 1

    def drop(self):
        """Ends the connection without DISCONNECT. Any thread may call this."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def is_open(self):
        """For a connection that expects no packet."""
        try:
            return self.packet_within(POLL_SECONDS)[0] is None
        except OSError:
            return False


class Device(threading.Thread):
    """A persistent session that reconnects to a reachable box. Its retained state is "online", or its will."""

    def __init__(self, site, name, version, filters=()):
        super().__init__(name=name, daemon=True)
        self.box = site.boxes[0]
        self.connections = 0
        self.is_online = False
        self.failure = None
        self.numbers = []
        self.states = {}
        self._site, self._version, self._filters = site, version, filters
        self._connection = None
        self._has_session = False
        self._unreleased = set()
        self._is_over = threading.Event()

    def move_to(self, box):
        if box is not self.box:
            self.box, self.is_online = box, False
            self._connection.drop()

    def stop(self):
        self._is_over.set()
        if self._connection:
            self._connection.drop()

    def run(self):
        try:
            while not self._is_over.wait(POLL_SECONDS):
                if self._site.is_reachable(self.box):
                    self._visit(self.box)
                else:
                    self._choose_other_box(self.box)
        except Exception as error:
            self.failure = error

    def _choose_other_box(self, box):
        if self.box is box:
            self.box = next(other for other in self._site.boxes if other is not box)

    def _visit(self, box):
        try:
            with Connection(box, self.name, self._version, f"state/{self.name}", True) as self._connection:
                assert self._connection.session_present or not self._has_session, f"no session at {box.name}"
                self.connections += 1
                self._resume()
                while not self._is_over.is_set():
                    self._work()
                    kind, body = self._connection.packet_within(POLL_SECONDS)
                    if kind == DISCONNECT:
                        break
                    if kind:
                        self._handle(kind, body)
        except Refused as refusal:
            assert refusal.code in TEMPORARY_REFUSALS, f"{refusal} at {box.name}"
        except TimeoutError:
            raise AssertionError(f"{box.name} does not respond") from None
        except OSError:
            pass
        self.is_online = False
        self._choose_other_box(box)

    def _resume(self):
        if self._filters and not self._has_session:
            self._connection.send(subscribe(*self._filters, options=2, identifier=1, version=self._version))
        state = publish(f"state/{self.name}", b"online", 1, OWN_IDENTIFIER, retain=True, version=self._version)
        self._connection.send(state)

    def _work(self):
        """Called whenever the client has no packet to handle."""

    def _handle(self, kind, body):
        if kind == SUBACK:
            assert set(body[-len(self._filters) :]) == {2}, body.hex()
        elif kind == PUBACK:
            assert body[2:3] < b"\x80", f"the state is refused: {body.hex()}"
            self.is_online = self._has_session = True
        elif kind == PUBREL:
            self._unreleased.discard(int.from_bytes(body[:2], "big"))
            self._connection.send(packet(PUBCOMP, body[:2]))
        else:
            self._receive(self._connection.message(kind, body))

    def _receive(self, message):
        if message.topic != COUNT:
            self.states[message.topic] = message.payload.decode()
        elif message.identifier not in self._unreleased:
            assert message.qos == 2
            self._unreleased.add(message.identifier)
            self.numbers.append(int(message.payload))
        self._connection.acknowledge(message)


class Counter(Device):
    """Publishes rising numbers at QoS 2, one at a time, and continues an interrupted exchange as MQTT requires."""

    def __init__(self, site):
        super().__init__(site, "counter", 5)
        self.completed = 0
        # The packet that must be answered, or None between two numbers.
        self.expected = None
        self.is_paused = True
        self.lock = threading.Lock()

    def _resume(self):
        super()._resume()
        if self.expected:
            self._send(is_repeated=True)

    def _send(self, is_repeated=False):
        identifier = 1 + self.completed % (OWN_IDENTIFIER - 1)
        if self.expected == PUBREC:
            self._connection.send(publish(COUNT, b"%d" % self.completed, 2, identifier, dup=is_repeated))
        else:
            self._connection.send(packet(PUBREL, u16(identifier)))

    def _work(self):
        if self.expected is None and not self._is_over.wait(POLL_SECONDS):
            with self.lock:
                if self.is_paused:
                    return
                self.expected = PUBREC
            self._send()

    def _handle(self, kind, body):
        if kind == PUBACK:
            super()._handle(kind, body)
            return
        assert kind == self.expected, f"{kind:#x} {body.hex()} for number {self.completed}"
        if kind == PUBREC:
            assert body[2:3] < b"\x80", f"number {self.completed} is refused: {body.hex()}"
            self.expected = PUBCOMP
            self._send()
        else:
            self.completed += 1
            self.expected = None


class ProductionLine:
    """A publisher, a subscriber and a share group, all at QoS 2, and on each box a sensor that never reconnects."""

    def __init__(self, site):
        self._site = site
        self._counter = Counter(site)
        self._monitor = Device(site, "monitor", 4, [COUNT, "state/#", "sensor/#"])
        self._workers = [Device(site, f"worker-{version}", version, [f"$share/workers/{COUNT}"]) for version in (4, 5)]
        self._devices = [self._monitor, *self._workers, self._counter]
        self.client_ids = {device.name for device in self._devices}
        self._sensors = {}
        self._sensor_names = (f"sensor-{number}" for number in itertools.count())
        self._checked = 0
        self._connections = []

    @property
    def count(self):
        """How many numbers have been acknowledged."""
        return self._counter.completed

    def start(self):
        for device in self._devices:
            device.start()
        self._wait_until_online()

    def stop(self):
        for device in self._devices:
            device.stop()
        for sensor in self._sensors.values():
            sensor.close()

    def begin(self, random):
        """Spreads the clients over both boxes, and starts to publish."""
        for device in self._devices:
            device.move_to(random.choice(self._site.boxes))
        self._wait_until_online()
        for box in self._site.boxes:
            name = next(self._sensor_names)
            self._sensors[f"sensor/{name}"] = Connection(box, name, 5, f"sensor/{name}", False)
        self._connections = [device.connections for device in self._devices]
        self._counter.is_paused = False
        self.wait_for_traffic()

    def wait_for_traffic(self):
        count = self.count
        self._until(lambda: self.count > count + 1, "more numbers are acknowledged")

    @contextlib.contextmanager
    def paused(self):
        """A jump of the clocks would make every operation in progress time out."""
        was_paused = self._counter.is_paused
        self._pause()
        yield
        self._counter.is_paused = was_paused

    def expect_no_reconnection(self):
        assert [device.connections for device in self._devices] == self._connections
        assert all(sensor.is_open() for sensor in self._sensors.values())

    def finish(self, allows_duplicates, allows_false_wills=False):
        """Stops publishing, and checks the messages and wills since `begin`."""
        self.wait_for_traffic()
        self._pause()
        expected = set(range(self._checked, self.count))
        for name, devices in [("the monitor", [self._monitor]), ("the share group", self._workers)]:
            numbers = self._take_numbers(name, devices, expected)
            assert set(numbers) == expected, f"{name} got old numbers again: {sorted(set(numbers) - expected)}"
            assert allows_duplicates or len(numbers) == len(expected), f"{name} got duplicates: {numbers}"
        self._checked = self.count
        self._check_wills(allows_false_wills)

    def _take_numbers(self, name, devices, expected):
        numbers = []

        def is_complete():
            for device in devices:
                numbers.extend(device.numbers.pop(0) for _ in range(len(device.numbers)))
            return expected <= set(numbers)

        self._until(is_complete, lambda: f"{name} receives {sorted(expected - set(numbers))}")
        return numbers

    def _check_wills(self, allows_false_wills):
        states = self._monitor.states
        for topic, sensor in self._sensors.items():
            assert allows_false_wills or topic not in states or not sensor.is_open(), f"{topic} has a false will"
            sensor.close()
        self._until(lambda: self._sensors.keys() <= states.keys(), f"the wills {list(self._sensors)} arrive")
        self._sensors.clear()
        self._wait_until_online()

    def _wait_until_online(self):
        def offline():
            states = self._monitor.states
            return [
                one.name for one in self._devices if not one.is_online or states.get(f"state/{one.name}") != "online"
            ]

        self._until(lambda: not offline(), lambda: f"the monitor sees {offline()} online")

    def _pause(self):
        with self._counter.lock:
            self._counter.is_paused = True
        self._until(
            lambda: self._counter.expected is None or not any(box.is_running for box in self._site.boxes),
            "the last number is acknowledged",
        )

    def _until(self, condition, what):
        """`what` may be a function that describes what is still missing."""
        try:
            until(lambda: any(device.failure for device in self._devices) or condition(), "the line's condition")
        except AssertionError:
            places = {device.name: device.box.name for device in self._devices}
            raise AssertionError(f"timed out until {what() if callable(what) else what}; clients: {places}") from None
        for device in self._devices:
            if device.failure:
                raise AssertionError(f"{device.name}: {device.failure!r}") from device.failure
