"""A pair with the settings of `init`. Its hosts can lose power and boot with any date, and months pass in seconds."""

import struct
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import yaml

from support.control_socket import query
from support.directory_support import KEY, set_role
from support.dunlin import BINARY, Node, until
from support.durable import Flow
from support.failover import wait_for_copies
from support.initial_settings import initial_settings
from support.installation import succeed
from support.node_status import status, wait_for_routes
from support.pki import CA, P256
from support.preloaded import library
from support.wire import DISCONNECT, UNSUBACK, packet, unsubscribe

MINUTE, HOUR, DAY, YEAR = 60, 3600, 86_400, 365 * 86_400


class Box(Node):
    """Starts with the settings that its binary's `init` writes, changed by `settings` and then by `flags`."""

    def __init__(self, folder, host, data, flags, init_flags):
        name = f"n{host.number}"
        self.machine = host
        self.binary = BINARY
        self.data = data or folder / name
        keys = folder / f"{name}.keys"
        keys.write_text(f"{KEY}\n")
        keys.chmod(0o600)
        self.settings = {"cluster-key-file": str(keys), "anonymous": "private"}
        self._settings_file, self._init_flags = folder / f"{name}.yaml", init_flags
        self.date_offset = self.uptime_offset = 0
        self._clock, self._boot_id = folder / f"{name}.clock", folder / f"{name}.boot"
        self._clock.write_bytes(bytes(16))
        variables = {"LD_PRELOAD": library("hostclock"), "HOST_CLOCK": self._clock, "HOST_BOOT_ID": self._boot_id}
        super().__init__(
            folder,
            name,
            host.address,
            flags=["--data", str(self.data), *flags],
            ports={"mqtt": 1883, "gossip": 7946, "link": 7947},
            environment={name: str(value) for name, value in variables.items()},
            prefix=host.prefix,
        )

    @property
    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def command(self):
        words = [self.binary if word == BINARY else word for word in super().command()]
        return [*words, "--config", str(self._settings_file)]

    def all_settings(self):
        """A value of None in `settings` removes a key."""
        merged = {"drain-time": 0} | initial_settings(*self._init_flags, binary=self.binary) | self.settings
        return {key: value for key, value in merged.items() if value is not None}

    def write_settings(self):
        self._settings_file.write_text(yaml.safe_dump(self.all_settings()))

    def start(self):
        self.write_settings()
        return super().start()

    def set_clocks(self, date_offset, uptime_offset):
        self.date_offset, self.uptime_offset = int(date_offset), int(uptime_offset)
        with self._clock.open("r+b", buffering=0) as file:
            file.write(struct.pack("=qq", self.date_offset, self.uptime_offset))

    def boot(self, date_offset):
        self.set_clocks(date_offset, 0)
        self._boot_id.write_text(str(uuid.uuid4()))
        self.start()


class Site:
    """Uses the first two hosts of the network. The boxes are off until `start` or `start_alone`."""

    def __init__(self, cluster, network, folder, flags=(), init_flags=(), data=(None, None)):
        self.folder = folder
        self.age = 0
        self.boxes = [
            Box(folder, host, path, flags, init_flags) for host, path in zip(network.hosts[:2], data, strict=True)
        ]
        self._network = network
        self._unplugged = set()
        cluster.nodes += self.boxes
        self.boxes[0].control.mkdir(0o700, exist_ok=True)
        for box in self.boxes:
            box.join = self.boxes

    @property
    def error_of_1970(self):
        return 100 - time.time() - self.age

    def start(self):
        self.boot(*self.boxes)
        self.settle()
        admit_anonymous_clients(self.boxes[0])
        return self.boxes

    def start_alone(self):
        """Starts the first box as a standalone node."""
        box = self.boxes[0]
        box.join = []
        self.boot(box)
        admit_anonymous_clients(box)
        return box

    def boot(self, *boxes, error=0, is_plugged=True):
        """`error` is how many seconds their date is ahead."""
        self.plug(*boxes, is_plugged=is_plugged)
        with ThreadPoolExecutor(len(boxes)) as pool:
            list(pool.map(lambda box: box.boot(self.age + error), boxes))

    def correct_date(self, box):
        box.set_clocks(self.age, box.uptime_offset)

    def plug(self, *boxes, is_plugged=True):
        machines = {box.machine for box in boxes}
        self._unplugged = self._unplugged - machines if is_plugged else self._unplugged | machines
        plugged = [host for host in self._network.hosts if host not in self._unplugged]
        self._network.partition(*filter(None, [plugged, *([host] for host in self._unplugged)]))

    def is_reachable(self, box):
        return box.is_running and box.machine not in self._unplugged

    def power_off(self, *boxes):
        self.plug(*boxes, is_plugged=False)
        for box in boxes:
            box.kill()

    def skip(self, seconds, steps=3):
        """Lets time pass in steps, between which the nodes do their periodic work."""
        step = int(seconds / steps)
        for _ in range(steps):
            self.age += step
            for box in self.boxes:
                box.set_clocks(box.date_offset + step, box.uptime_offset + step)
            for box in self.boxes:
                if box.is_running:
                    # A request wakes the event loops, which then run their overdue timers. A disk operation that spans
                    # the step looks like a hang, and must end before the next step makes the node give up.
                    until(lambda box=box: not status(box).get("storage", {}).get("error"), "the disk responds")

    def settle(self):
        wait_for_copies(self.boxes)
        until(lambda: not any(status(box)["replicas"]["stand_ins"] for box in self.boxes), "no failover is running")
        until(lambda: not set.intersection(*map(client_ids, self.boxes)), "each session exists only once")
        wait_for_copies(self.boxes)
        wait_for_routes(*self.boxes)

    def issue_certificate(self, days):
        """Creates or renews the link certificate, and returns the flags that select it."""
        ca, ca_key, key, certificate = (self.folder / name for name in ("ca.pem", "ca.key", "link.key", "link.pem"))
        request = ["openssl", "req", "-x509", "-config", "/dev/null", "-nodes"]
        if not ca.exists():
            authority = ["-keyout", ca_key, "-out", ca, "-days", 7300, "-subj", "/CN=ca", "-addext", CA]
            succeed(*request, "-newkey", *P256, *authority)
            succeed("openssl", "genpkey", "-algorithm", *P256, "-out", key)
        draft = self.folder / "link.new"
        signed = ["-CA", ca, "-CAkey", ca_key, "-days", self.age // DAY + days, "-subj", "/CN=link"]
        succeed(*request, "-key", key, "-out", draft, "-addext", "basicConstraints=CA:FALSE", *signed)
        draft.replace(certificate)
        return ["--link-tls-cert", str(certificate), "--link-tls-key", str(key), "--link-tls-ca", str(ca)]


def admit_anonymous_clients(box):
    if box.all_settings().get("users"):
        set_role(box, "anonymous", read=["#"], write=["#"])


def wait_for_adoption(node):
    """Waits until the node of a pair has the sessions of its absent partner."""

    def is_alone():
        report = status(node)
        return not (report["replicas"]["copies"] or report["replicas"]["stand_ins"] or report["links"]["peers"])

    until(is_alone, f"{node.name} has adopted its partner's sessions")


def client_ids(node):
    """Those of the node's own sessions, without bridges."""
    items = query(node, "clients")["items"]
    return {item["id"] for item in items if not item["id"].startswith("$")}


def alert_kinds(node):
    return {item["kind"] for item in query(node, "alerts")["items"]}


def disconnect(flow):
    flow.send(packet(DISCONNECT))
    flow.is_at_end()


def leave_session(node, client_id, topic_filter, expiry=None):
    """Without an expiry, the client speaks MQTT 3.1.1."""
    with Flow(node, client_id, version=5 if expiry else 4, expiry=expiry) as flow:
        flow.subscribe(topic_filter, 1)
        disconnect(flow)


def end_session(node, client_id):
    with Flow(node, client_id, clean=True) as flow:
        disconnect(flow)


def put(node, topic, *payloads, retain=False):
    with Flow(node, "", clean=True) as flow:
        for payload in payloads:
            flow.publish(topic, str(payload).encode(), retain=retain)


def receive(flow, node):
    """The messages that a subscriber gets before a marker that is published now."""
    messages = []
    marker = str(uuid.uuid4())
    flow.subscribe(f"marker/{marker}", 1, messages.append)
    put(node, f"marker/{marker}", "")
    messages += flow.messages_until(f"marker/{marker}")
    flow.send(unsubscribe(f"marker/{marker}", version=flow.version))
    flow.answer(UNSUBACK, on_message=messages.append)
    return [(message.topic, message.payload.decode()) for message in messages]


def expect_numbers(node, client_id, numbers, expiry=None):
    """Resumes a session, which must deliver these numbers and no others."""
    received = set()

    def is_complete():
        received.update(int(payload) for _, payload in receive(flow, node))
        return received >= set(numbers)

    with Flow(node, client_id, version=5 if expiry else 4, expiry=expiry) as flow:
        assert flow.session_present, f"{client_id} has no session at {node.name}"
        until(is_complete, f"{client_id} receives {numbers} at {node.name}")
        assert received == set(numbers)
        disconnect(flow)


def retained(node):
    with Flow(node, "", clean=True) as flow:
        flow.subscribe("plant/#", 1)
        return dict(receive(flow, node))
