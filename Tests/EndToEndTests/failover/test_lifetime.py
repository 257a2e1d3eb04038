"""Takes a pair from `init` with an uplink through years of maintenance and outages, and fails a node after each step.

Clients stay connected throughout, and a backlog that several offline sessions share fills a fifth of a disk.
"""

import base64
import os
import pathlib
import random
import shutil

import pytest

from support import key_commands
from support.aging import (
    DAY,
    HOUR,
    MINUTE,
    YEAR,
    Site,
    alert_kinds,
    client_ids,
    disconnect,
    end_session,
    expect_numbers,
    leave_session,
    put,
    retained,
    wait_for_adoption,
)
from support.backups import backup
from support.control_socket import query
from support.directory_support import ACCEPTED, KEY, add_user, admin, change, login_code
from support.dunlin import BINARY, OLD_BINARY, Client, scaled, until
from support.durable import Flow
from support.full_disk import SmallDisk
from support.mosquitto import Mosquitto
from support.outage import send
from support.production_line import COUNT, ProductionLine

# The session expiry of each reader. The first speaks MQTT 3.1.1.
READERS = {"historian": None, "panel": YEAR}
OUTAGES = [10 * MINUTE, 3 * HOUR, 10 * DAY, 100 * DAY]
# A step can take 61 days and two of the longest outages, and a node warns 90 days before a certificate expires.
CERTIFICATE_DAYS, RENEWAL_DAYS = 600, 400
DISK_BYTES = scaled(32, 128) << 20
# The alerts that the absence of a partner explains.
ALONE = {"member_dead", "no_replica"}
# How much a node's use of each resource may grow.
MARGINS = {"memory": 16 << 20, "descriptors": 20, "largest database": 1 << 20, "databases": 0, "files": 8}


def expect_soon(read, expected):
    """Like `until`, but a failure shows the last value."""
    values = []
    try:
        until(lambda: values.append(read()) or values[-1] == expected, f"{read.__name__} is {expected}")
    except AssertionError as error:
        raise AssertionError(f"{error}; found {values[-1:]}") from None


class Backlog:
    """Offline sessions that share their queued messages, to which the production line keeps adding."""

    CLIENT_IDS = {f"archive-{number}" for number in range(scaled(2, 3))}
    TOPICS = ("data/archive", COUNT)
    MESSAGES = scaled(300, 1500)

    def __init__(self, node, line):
        self._line = line
        self._first = line.count
        for client_id in sorted(self.CLIENT_IDS):
            with Flow(node, client_id) as flow:
                for topic in (*self.TOPICS, "data/end"):
                    flow.subscribe(topic, 1)
                disconnect(flow)
        send(node, "archive", range(self.MESSAGES), 1, DISK_BYTES // 5 // self.MESSAGES)

    def check(self, nodes):
        """Only counts the messages. A failure may have duplicated some of the line's numbers."""
        least = self.MESSAGES + self._line.count - self._first

        def wrong_lengths():
            queued = {item["id"]: item["queued_messages"] for node in nodes for item in query(node, "clients")["items"]}
            surplus = {client_id: queued.get(client_id, 0) - least for client_id in self.CLIENT_IDS}
            return {client_id: count for client_id, count in surplus.items() if not 0 <= count < self.MESSAGES}

        expect_soon(wrong_lengths, {})

    def read(self, nodes):
        for client_id in sorted(self.CLIENT_IDS):
            (node,) = (node for node in nodes if client_id in client_ids(node))
            with Flow(node, client_id, version=5, receive_maximum=20) as flow:
                put(node, "data/end", "")
                messages = flow.messages_until("data/end")
                disconnect(flow)
            numbers = {topic: [int(one.payload) for one in messages if one.topic == topic] for topic in self.TOPICS}
            assert numbers["data/archive"] == list(range(self.MESSAGES)), client_id
            assert set(numbers[COUNT]) == set(range(self._first, self._line.count)), client_id


class Plant:
    """The clients of a site, and what they must find at a node."""

    def __init__(self, office):
        self.users = {}
        self.other_sessions = set()
        self._office = office
        self._round = 0
        self._unread = []
        self._unforwarded = set()
        self._active = set()
        self._readings = 0

    def work(self, node):
        """Publishes readings, and replaces an alarm and a session that has a queued command."""
        old = self._round
        self._round = new = old + 1
        leave_session(node, f"tool-{new}", f"command/{new}")
        put(node, f"command/{new}", new)
        end_session(node, f"tool-{old}")
        put(node, f"plant/alarm/{new}", "active", retain=True)
        put(node, f"plant/alarm/{old}", "", retain=True)
        self.read_sensors(node)

    def read_sensors(self, node):
        numbers = range(self._readings, self._readings + 5)
        self._readings = numbers.stop
        put(node, "plant/reading", *numbers)
        self._unread += numbers
        self._unforwarded.update(numbers)

    def check(self, node, *others):
        """Moves the readers' sessions to `node`."""
        for reader, expiry in READERS.items():
            expect_numbers(node, reader, self._unread, expiry)
        self._unread = []
        nodes = [node, *others]
        self.check_sessions(nodes)
        alarms = {f"plant/alarm/{self._round}": "active"}
        until(lambda: all(retained(each) == alarms for each in nodes), f"exactly {alarms} is retained")
        for user, exists in self.users.items():
            assert (login_code(node, user) == ACCEPTED) == exists, user
        until(lambda: self._read_uplink() == set(alarms), f"the uplink forwards {self._unforwarded} and {alarms}")

    def check_sessions(self, nodes):
        def persistent_sessions():
            return {name for node in nodes for name in client_ids(node) if not name.startswith("sensor-")}

        expect_soon(persistent_sessions, {*READERS, f"tool-{self._round}", *self.other_sessions})

    def _read_uplink(self):
        """Returns the active alarms at the office, once it has all readings."""
        while not self._office.messages.empty():
            message = self._office.receive()
            if message.topic == "plant/reading":
                self._unforwarded.discard(int(message.payload))
            elif message.payload:
                self._active.add(message.topic)
            else:
                self._active.discard(message.topic)
        return None if self._unforwarded else self._active


class Lifetime:
    """Each procedure takes the two boxes in a random order, and leaves both running."""

    def __init__(self, site, plant, line, seed):
        self.site, self.plant, self.line = site, plant, line
        self.backlog = None
        self.random = random.Random(seed)
        self._key = KEY
        self._certificate_end = None
        self._baseline = None
        flags = []
        if seed % 2:
            flags, self._certificate_end = site.issue_certificate(CERTIFICATE_DAYS), CERTIFICATE_DAYS * DAY
        for box in site.boxes:
            box.flags += flags
            box.binary = OLD_BINARY
            # Each shard stores its own copy of a new message, which would make the backlog's size a matter of chance.
            box.environment["DUNLIN_SHARDS"] = "1"
        first, _ = site.start()
        line.start()
        plant.other_sessions |= line.client_ids
        for reader, expiry in READERS.items():
            leave_session(first, reader, "plant/reading", expiry)
        plant.work(first)

    def run(self, steps):
        online = [self.rotate_key, self.renew, self.reload, self.change_users]
        procedures = [
            *(*online, self.upgrade, self.restore, self.replace, self.forget),
            *(self.outage, self.partition, self.site_outage, self.wrong_date),
        ]
        plan = [self.upgrade]
        while len(plan) < steps:
            plan += self.random.sample(procedures, len(procedures))
        for number, procedure in enumerate(plan[:steps]):
            boxes = self.random.sample(self.site.boxes, 2)
            print(f"step {number}, day {self.site.age // DAY}: {procedure.__name__} {boxes[0].name}")
            self.begin_step()
            procedure(*boxes)
            if procedure in online:
                self.line.expect_no_reconnection()
            self.finish_step(
                is_planned=procedure in [*online, self.upgrade], allows_false_wills=procedure == self.partition
            )
            if self._certificate_end and self._certificate_end < self.site.age + RENEWAL_DAYS * DAY:
                self.renew(*boxes)
            self.skip(61 * DAY)
            self.site.settle()
            self.begin_step()
            self.fail_over(*self.random.sample(self.site.boxes, 2))
            self.finish_step()
        self.backlog.read(self.site.boxes)

    def begin_step(self):
        if not self.backlog:
            self.backlog = Backlog(self.random.choice(self.site.boxes), self.line)
            self.plant.other_sessions |= Backlog.CLIENT_IDS
            for box in self.site.boxes:
                del box.environment["DUNLIN_SHARDS"]
        self.line.begin(self.random)

    def finish_step(self, is_planned=False, allows_false_wills=False):
        self.site.settle()
        self.line.finish(allows_duplicates=not is_planned, allows_false_wills=allows_false_wills)
        self.site.settle()
        self.plant.check_sessions(self.site.boxes)
        if self.backlog:
            self.backlog.check(self.site.boxes)
        self.check_alerts(self.site.boxes)

    def check_alerts(self, boxes, explained=()):
        """Alerts about lost messages never end by themselves, so waiting cannot hide them."""

        def unexplained_alerts():
            return [
                alert
                for box in boxes
                for alert in query(box, "alerts")["items"]
                if alert["kind"] not in explained
                and not (alert["kind"] == "queue_filling" and alert["subject"] in Backlog.CLIENT_IDS)
            ]

        expect_soon(unexplained_alerts, [])

    def skip(self, seconds):
        with self.line.paused():
            self.site.skip(seconds)

    def fail_over(self, victim, survivor):
        self.plant.check(victim, survivor)
        self.site.settle()
        self.plant.work(self.random.choice(self.site.boxes))
        self.check_resources()
        print(f"  {victim.name} fails")
        if self.random.random() < 0.5:
            self.site.power_off(victim)
        else:
            victim.kill()
        wait_for_adoption(survivor)
        self.plant.check(survivor)
        self.plant.work(survivor)
        self.line.wait_for_traffic()
        self.check_alerts([survivor], ALONE)
        self.site.boot(victim)
        self.site.settle()

    def check_resources(self):
        def use(box):
            process = pathlib.Path(f"/proc/{box.process.pid}")
            memory = int((process / "status").read_text().split("RssAnon:")[1].split()[0]) << 10
            descriptors = len(os.listdir(process / "fd"))
            # A file keeps its size when its queues move to the partner, so a node has room for the backlog in its own
            # database and in its partner's replica. Neither may hold it twice. The logs fill up to a fixed size.
            sizes = [file.stat().st_size for file in box.data.rglob("dunlin.db")]
            # The backlog grows by a few rows for each number of the line.
            return memory, descriptors, max(sizes) - 200 * self.line.count, len(sizes), len(list(box.data.rglob("*")))

        def excess_use():
            now = [max(pair) for pair in zip(*map(use, self.site.boxes), strict=True)]
            # At first, a part of the backlog may still be in the logs. Rows and pages add 4 % to its payloads.
            self._baseline = self._baseline or [*now[:2], max(now[2], int(DISK_BYTES / 5 * 1.04)), *now[3:]]
            rows = zip(MARGINS.items(), now, self._baseline, strict=True)
            return {name: (first, used) for (name, margin), used, first in rows if used > first + margin}

        # Free memory returns to the system a few seconds after a transfer.
        expect_soon(excess_use, {})

    def run_alone(self, box, explained=ALONE):
        wait_for_adoption(box)
        self.plant.work(box)
        self.skip(self.random.choice(OUTAGES))
        if self.random.random() < 0.5:
            self.site.power_off(box)
            self.site.boot(box)
        self.plant.work(box)
        self.plant.check(box)
        self.line.wait_for_traffic()
        assert "member_dead" in alert_kinds(box)
        self.check_alerts([box], explained)

    def rotate_key(self, box, _other):
        old, self._key = self._key, base64.b64encode(self.random.randbytes(32)).decode()
        for action, key in [("add", self._key), ("use", self._key), ("remove", old)]:
            key_commands.change(box, action, key)

    def renew(self, *boxes):
        if self._certificate_end:
            self.site.issue_certificate(CERTIFICATE_DAYS)
            self._certificate_end = self.site.age + CERTIFICATE_DAYS * DAY
        self.reload(*boxes)

    def reload(self, *boxes):
        limit = self.random.randrange(100_000, 900_000)
        for box in boxes:
            box.settings["max-queued-messages"] = limit
            box.write_settings()
            assert admin(box, "reload").returncode == 0

    def change_users(self, box, other):
        users = self.plant.users
        for user in [user for user, exists in users.items() if exists]:
            change(other, "user", "delete", user)
            users[user] = False
        user = f"user-{len(users)}"
        add_user(box, user)
        users[user] = True

    def upgrade(self, first, second):
        for box, other in [(first, second), (second, first)]:
            assert box.terminate() == 0
            self.plant.work(other)
            box.binary = BINARY
            box.start()
            self.site.settle()

    def restore(self, box, other):
        copy = self.site.folder / "backup"
        backup(box, copy, "--without-retained")
        self.plant.work(box)
        assert box.terminate() == 0
        wait_for_adoption(other)
        shutil.rmtree(box.data)
        shutil.move(copy, box.data)
        box.start()

    def replace(self, box, other):
        """The spare has the date of its image. Much later, somebody connects the old box again."""
        self.site.power_off(box)
        self.run_alone(other)
        shelf = shutil.move(box.data, self.site.folder / "shelf")
        self.site.boot(box, error=-YEAR)
        self.site.correct_date(box)
        self.site.settle()
        self.fail_over(box, other)
        self.skip(30 * DAY)
        self.site.settle()
        self.site.power_off(box)
        wait_for_adoption(other)
        shutil.rmtree(box.data)
        shutil.move(shelf, box.data)
        self.boot_retired(box)

    def forget(self, box, other):
        self.site.power_off(box)
        self.run_alone(other)
        assert admin(other, "forget", box.name, "--yes").returncode == 0
        self.skip(3 * DAY)
        self.boot_retired(box)

    def boot_retired(self, box):
        self.site.boot(box)
        until((box.data / "retired-1").exists, "the old data is set aside")
        until(lambda: "retired-1" in admin(box, "check").stdout, "that is reported")
        shutil.rmtree(box.data / "retired-1")

    def outage(self, box, other):
        self.site.power_off(box)
        self.run_alone(other)
        self.site.boot(box)

    def partition(self, box, other):
        self.plant.check(other, box)
        self.site.plug(box, is_plugged=False)
        for each in (box, other):
            wait_for_adoption(each)
        self.plant.read_sensors(box)
        self.skip(self.random.choice(OUTAGES))
        self.plant.read_sensors(other)
        self.site.plug(box)

    def site_outage(self, box, other):
        self.site.power_off(box, other)
        self.skip(self.random.choice(OUTAGES))
        self.site.boot(other)
        # A replica from before a restart may lack sessions, so their messages are stored too.
        self.run_alone(other, ALONE | {"outbox_waiting"})
        self.site.boot(box)

    def wrong_date(self, box, other):
        self.site.power_off(box, other)
        self.site.boot(box, error=self.random.choice([self.site.error_of_1970, -YEAR, 30 * DAY, 20 * YEAR]))
        self.site.boot(other)
        self.site.correct_date(box)


@pytest.fixture
def disks(network, tmp_path):
    disks = [SmallDisk(tmp_path / f"disk{number}", f"size={DISK_BYTES}") for number in (1, 2)]
    yield disks
    for disk in disks:
        disk.unmount()


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("network", [3], indirect=True)
@pytest.mark.full
def test_a_pair_fails_over_correctly_after_every_step_of_years_of_simulated_maintenance(
    cluster, network, disks, tmp_path, seed
):
    remote = network.hosts[2]
    with remote.inside():
        broker = Mosquitto(tmp_path, address=remote.address)
        office = Client(broker)
    with broker, office:
        office.subscribe("plant/#", 1)
        uplink = ["--uplink-to", f"mqtt://{remote.address}:{broker.mqtt[1]}", "--uplink-client-id", "site"]
        data = [pathlib.Path(disk.data) for disk in disks]
        site = Site(cluster, network, tmp_path, init_flags=[*uplink, "--uplink-out", "plant/#"], data=data)
        line = ProductionLine(site)
        try:
            Lifetime(site, Plant(office), line, seed).run(scaled(2, 30))
        finally:
            line.stop()
