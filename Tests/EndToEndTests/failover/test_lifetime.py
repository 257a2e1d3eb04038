"""Takes one secured pair with an uplink through years of maintenance and outages, and fails a node after each step."""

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
    end_session,
    expect_numbers,
    leave_session,
    put,
    retained,
    wait_for_adoption,
)
from support.backups import backup
from support.directory_support import ACCEPTED, KEY, add_user, admin, change, login_code, set_role
from support.dunlin import BINARY, OLD_BINARY, Client, scaled, until
from support.mosquitto import Mosquitto

# The session expiry of each reader. The first speaks MQTT 3.1.1.
READERS = {"historian": None, "panel": YEAR}
OUTAGES = [10 * MINUTE, 3 * HOUR, 10 * DAY, 100 * DAY]


class Plant:
    """The clients of a site, and what they must find at a node."""

    def __init__(self, office):
        self.users = {}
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
        sessions = {*READERS, f"tool-{self._round}"}
        until(lambda: set.union(*map(client_ids, nodes)) == sessions, f"the sessions are exactly {sessions}")
        alarms = {f"plant/alarm/{self._round}": "active"}
        until(lambda: all(retained(each) == alarms for each in nodes), f"exactly {alarms} is retained")
        for user, exists in self.users.items():
            assert (login_code(node, user) == ACCEPTED) == exists, user
        until(lambda: self._read_uplink() == set(alarms), f"the uplink forwards {self._unforwarded} and {alarms}")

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

    def __init__(self, site, plant, seed):
        self.site, self.plant = site, plant
        self.random = random.Random(seed)
        self._key = KEY
        self._certificate_end = None
        self._baseline = None
        flags = []
        if seed % 2:
            flags, self._certificate_end = site.issue_certificate(500), 500 * DAY
        for box in site.boxes:
            keys, settings = box.data.with_suffix(".keys"), box.data.with_suffix(".yaml")
            keys.write_text(f"{KEY}\n")
            keys.chmod(0o600)
            settings.write_text("max-queued-messages: 1000\n")
            box.flags += ["--cluster-key-file", str(keys), "--config", str(settings), *flags]
            box.binary = OLD_BINARY
        first, _ = site.start()
        set_role(first, "anonymous", read=["#"], write=["#"])
        for reader, expiry in READERS.items():
            leave_session(first, reader, "plant/reading", expiry)
        plant.work(first)

    def run(self, steps):
        procedures = [
            *(self.rotate_key, self.renew, self.reload, self.change_users, self.upgrade, self.restore),
            *(self.replace, self.forget, self.outage, self.partition, self.site_outage, self.wrong_date),
        ]
        plan = [self.upgrade]
        while len(plan) < steps:
            plan += self.random.sample(procedures, len(procedures))
        for number, procedure in enumerate(plan[:steps]):
            boxes = self.random.sample(self.site.boxes, 2)
            print(f"step {number}, day {self.site.age // DAY}: {procedure.__name__} {boxes[0].name}")
            procedure(*boxes)
            self.site.settle()
            if self._certificate_end and self._certificate_end < self.site.age + 300 * DAY:
                self.renew(*boxes)
            self.site.skip(61 * DAY)
            self.site.settle()
            self.fail_over(*self.random.sample(self.site.boxes, 2))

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
        self.site.boot(victim)
        self.site.settle()

    def check_resources(self):
        def use(box):
            process = pathlib.Path(f"/proc/{box.process.pid}")
            memory = int((process / "status").read_text().split("RssAnon:")[1].split()[0]) << 10
            descriptors = len(os.listdir(process / "fd"))
            # The logs are left out, because they fill up to a fixed size.
            disk = sum(file.stat().st_size for file in box.data.rglob("dunlin.db"))
            return memory, descriptors, disk, len(list(box.data.rglob("*")))

        now = [max(pair) for pair in zip(*map(use, self.site.boxes), strict=True)]
        self._baseline = self._baseline or now
        for used, first, margin in zip(now, self._baseline, (16 << 20, 20, 1 << 20, 8), strict=True):
            assert used <= first + margin, f"memory, descriptors, disk and files grew from {self._baseline} to {now}"

    def run_alone(self, box):
        wait_for_adoption(box)
        self.plant.work(box)
        self.site.skip(self.random.choice(OUTAGES))
        if self.random.random() < 0.5:
            self.site.power_off(box)
            self.site.boot(box)
        self.plant.work(box)
        self.plant.check(box)
        assert "member_dead" in alert_kinds(box)

    def rotate_key(self, box, _other):
        old, self._key = self._key, base64.b64encode(self.random.randbytes(32)).decode()
        for action, key in [("add", self._key), ("use", self._key), ("remove", old)]:
            key_commands.change(box, action, key)

    def renew(self, *boxes):
        if self._certificate_end:
            self.site.issue_certificate(500)
            self._certificate_end = self.site.age + 500 * DAY
        self.reload(*boxes)

    def reload(self, *boxes):
        limit = self.random.randrange(1000, 9000)
        for box in boxes:
            box.data.with_suffix(".yaml").write_text(f"max-queued-messages: {limit}\n")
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
        copy.rename(box.data)
        box.start()

    def replace(self, box, other):
        """The spare has the date of its image. Much later, somebody connects the old box again."""
        self.site.power_off(box)
        self.run_alone(other)
        shelf = box.data.rename(self.site.folder / "shelf")
        self.site.boot(box, error=-YEAR)
        self.site.correct_date(box)
        self.site.settle()
        self.fail_over(box, other)
        self.site.skip(30 * DAY)
        self.site.settle()
        self.site.power_off(box)
        wait_for_adoption(other)
        shutil.rmtree(box.data)
        shelf.rename(box.data)
        self.boot_retired(box)

    def forget(self, box, other):
        self.site.power_off(box)
        self.run_alone(other)
        assert admin(other, "forget", box.name).returncode == 0
        self.site.skip(3 * DAY)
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
        self.site.skip(self.random.choice(OUTAGES))
        self.plant.read_sensors(other)
        self.site.plug(box)

    def site_outage(self, box, other):
        self.site.power_off(box, other)
        self.site.skip(self.random.choice(OUTAGES))
        self.site.boot(other)
        self.run_alone(other)
        self.site.boot(box)

    def wrong_date(self, box, other):
        self.site.power_off(box, other)
        self.site.boot(box, error=self.random.choice([self.site.error_of_1970, -YEAR, 30 * DAY, 20 * YEAR]))
        self.site.boot(other)
        self.site.correct_date(box)


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("network", [3], indirect=True)
def test_a_pair_fails_over_after_every_step_of_its_life(cluster, network, tmp_path, seed):
    remote = network.hosts[2]
    with remote.inside():
        broker = Mosquitto(tmp_path, address=remote.address)
        office = Client(broker)
    with broker, office:
        office.subscribe("plant/#", 1)
        uplink = ["--uplink-to", f"mqtt://{remote.address}:{broker.mqtt[1]}", "--uplink-client-id", "site"]
        flags = ["--users", "--anonymous", "private", *uplink, "--uplink-out", "plant/#"]
        Lifetime(Site(cluster, network, tmp_path, flags), Plant(office), seed).run(scaled(3, 30))
