"""Nothing is dropped while there is room, and then the session that has been offline longest ends."""

import random
import signal
from collections import defaultdict

import pytest

import support.room
from support.aging import (
    DAY,
    HOUR,
    Site,
    client_ids,
    disconnect,
    expect_numbers,
    leave_session,
    wait_for_adoption,
)
from support.dunlin import scaled, until
from support.durable import Flow, Refused
from support.members import command
from support.node_status import status, wait_for_routes
from support.room import alert_subjects, offer, queue_lengths
from support.tiers import full_only

pytestmark = pytest.mark.parametrize("network", [2], indirect=True)
disks = support.room.disks

SIZE = 20_000
UPLINK = ["--uplink-to", "mqtt://127.0.0.1:1", "--uplink-client-id", "site", "--uplink-out", "meters"]


@pytest.fixture
def new_site(cluster, network, tmp_path, disks):
    def create(*flags, sizes=(32, 32)):
        volumes = [disks(size) for size in sizes]
        site = Site(cluster, network, tmp_path, flags, data=[volume.data for volume in volumes])
        site.volumes = volumes
        for box in site.boxes:
            box.settings["write-delay"] = None
        return site

    return create


def discarded(node, reason):
    return status(node)["broker"]["discarded"].get(reason, 0)


def abandon(site, node, count=3):
    """Leaves sessions behind at intervals of two days, each with a full queue."""
    for number in range(count):
        leave_session(node, f"tool-{number}", f"tool/{number}")
        before = discarded(node, "queue_full")
        while discarded(node, "queue_full") == before:
            offer(node, f"tool/{number}", range(20), SIZE)
        site.skip(2 * DAY, 1)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_peer_keeps_the_messages_for_a_node_whose_disk_has_been_full_for_hours(new_site, restarts):
    site = new_site(sizes=(128, 16))
    a, b = site.start()
    leave_session(b, "historian", "plant")
    wait_for_routes(a, b)
    site.volumes[1].fill()
    for _ in range(3):
        site.age += 2 * HOUR
        for box in site.boxes:
            box.set_clocks(box.date_offset + 2 * HOUR, box.uptime_offset + 2 * HOUR)
        offer(a, "plant", [0])
    if restarts:
        a.pause()
        b.kill()
        b.start()
        a.process.send_signal(signal.SIGCONT)
        wait_for_routes(a, b)
    assert offer(a, "plant", range(1000), 2000, window=500) == list(range(1000))
    site.volumes[1].free()
    expect_numbers(b, "historian", range(1000))


def test_a_dead_uplink_leaves_room_for_local_clients(new_site):
    node = new_site(*UPLINK, sizes=(16, 1)).start_alone()
    leave_session(node, "controller", "alarms")
    assert len(offer(node, "meters", range(1500), SIZE)) == 1500
    assert offer(node, "alarms", range(10)) == list(range(10))
    expect_numbers(node, "controller", range(10))
    (bridge,) = status(node)["bridges"]
    assert 100 < bridge["queued_messages"] < 400 and not status(node)["storage"]["failing"]


def test_a_burst_just_after_a_restart_leaves_room_for_other_clients(new_site):
    site = new_site("--refusal-delay", "0", sizes=(16, 1))
    node = site.start_alone()
    # Only a node of this age can have abandoned sessions, whose room a queue may take in advance.
    site.skip(40 * DAY)
    leave_session(node, "historian", "plant")
    leave_session(node, "controller", "alarms")
    assert node.terminate() == 0
    node.start()
    assert len(offer(node, "plant", range(800), SIZE)) == 800
    assert queue_lengths(node)["historian"] < 400
    assert offer(node, "alarms", range(10)) == list(range(10))
    expect_numbers(node, "controller", range(10))


@pytest.mark.parametrize("event", ["nothing", full_only("handover"), full_only("failover"), "other node"])
def test_the_longest_absent_sessions_end_when_a_queue_lacks_room(new_site, event):
    site = new_site()
    a, b = site.start()
    abandon(site, a)
    site.skip(31 * DAY)
    node = a if event == "nothing" else b
    if event == "handover":
        assert a.terminate() == 0
    elif event == "failover":
        site.power_off(a)
        wait_for_adoption(b)
    elif event == "other node":
        # A replica counts as used space only once it has been complete for a while.
        site.settle()
    # Each node needs a round or two to find the abandoned sessions, and to learn of those of its peer.
    for _ in range(3):
        site.skip(HOUR, 1)
        wait_for_round(site)
    if event == "other node":
        site.settle()
        wait_for_health_round(a, b)
    holder = b if event in ("handover", "failover") else a
    assert {"tool-0", "tool-1", "tool-2"} <= client_ids(holder), "no session ends while there is room"
    leave_session(node, "historian", "plant")
    assert offer(node, "plant", range(250), SIZE) == list(range(250))
    until(lambda: "tool-0" in alert_subjects(node, "session_ended"), "the alert names the session")
    assert "tool-0" not in client_ids(holder) and "tool-2" in client_ids(holder)
    expect_numbers(node, "historian", range(250))


def wait_for_health_round(holder, peer):
    """The peer asks for the abandoned sessions when it evaluates the alerts, so a new alert shows that it has."""
    assert command("dismiss", "--node", holder.name, folder=holder.control).returncode == 0
    start = peer.log_length()
    # No session makes room for the one that has been offline longest.
    offer(holder, "tool/0", [0], SIZE)
    peer.wait_for_log("alert began: .* dropped .* for client tool-0", start)


def wait_for_round(site):
    """A session with an expiry of two seconds outlasts a round of the periodic work."""
    for box in filter(site.is_reachable, site.boxes):
        leave_session(box, "timer", "timer", expiry=2)
        until(lambda box=box: "timer" not in client_ids(box), "the session expires")


def test_a_new_session_replaces_the_longest_absent_one_but_never_that_of_a_bridge(new_site):
    site = new_site("--max-sessions", "4", *UPLINK)
    node = site.start_alone()
    old = [f"old-{number}" for number in range(4 - len(queue_lengths(node)))]
    for name in old:
        leave_session(node, name, "x")
        site.skip(HOUR, 1)
    site.skip(31 * DAY)
    for number, name in enumerate(old):
        leave_session(node, f"new-{number}", "x")
        until(lambda name=name: name not in client_ids(node), f"{name} ends")
        assert client_ids(node) == {*old[number + 1 :], *(f"new-{n}" for n in range(number + 1))}
    with pytest.raises(Refused):
        leave_session(node, "late", "x")
    until(lambda: "late" not in client_ids(node), "the refused client leaves no session")
    assert "$bridge/uplink" in queue_lengths(node) and len(client_ids(node)) == len(old)


class Model:
    """What a lone node has promised. Each client has its own topic, so its queue can be checked on its own."""

    def __init__(self, site, generator):
        self.site, self.random, self.node = site, generator, site.start_alone()
        self.disk, self.is_filled = site.volumes[0], False
        # The time for which each client has been offline while the node was running.
        self.absence = {}
        self.acknowledged = defaultdict(list)
        self.dropped = defaultdict(int)
        self.ended = set()
        self.count = 0

    def is_full(self):
        return status(self.node)["storage"]["failing"]

    def arrive(self):
        if not self.is_filled:
            self.count += 1
            leave_session(self.node, f"c{self.count}", f"t/c{self.count}")
            self.absence[f"c{self.count}"] = 0

    def publish(self):
        name = self.random.choice(sorted(self.absence))
        numbers = range(self.count, self.count + self.random.choice([5, 60, 200]))
        self.count = numbers.stop
        before, was_full = discarded(self.node, "queue_full"), self.is_full()
        self.acknowledged[name] += offer(self.node, f"t/{name}", numbers, SIZE)
        if lost := discarded(self.node, "queue_full") - before:
            self.dropped[name] += lost
            # A filled disk can still have room in the database's free pages, and the shares then apply as usual.
            assert not (was_full and self.is_full()), "a publisher was acknowledged although it could have waited"
            lengths = queue_lengths(self.node)
            if name not in lengths:
                self.on_ended(name)
                return
            free = self.disk.size * 3 // 4 - sum(lengths.values()) * (SIZE + 1000)
            assert lengths[name] * SIZE > free / 20 - 2 * SIZE, f"{name} lost messages within its share"
            for other, absence in self.absence.items():
                is_abandoned = absence > max(31 * DAY, self.absence[name] + 2 * DAY)
                if is_abandoned and lengths.get(other):
                    # A burst can use up the room of all abandoned sessions before they have ended.
                    assert lengths[other] <= lengths[name], f"{name} lost messages while {other} had more"
                    until(
                        lambda other=other: other not in client_ids(self.node) or self.takes_more(name),
                        f"{other} makes room for {name}",
                    )
        if self.absence[name] > 30 * DAY and not self.is_filled:
            # The node surveys the size of abandoned sessions every ten seconds.
            self.site.skip(11, 1)
            wait_for_round(self.site)

    def takes_more(self, name):
        before = discarded(self.node, "queue_full")
        self.acknowledged[name] += offer(self.node, f"t/{name}", [self.count], SIZE)
        self.count += 1
        lost = discarded(self.node, "queue_full") - before
        self.dropped[name] += lost
        return not lost

    def wait(self):
        seconds = self.random.choice([3, 20, 40]) * DAY
        if not self.is_filled:
            self.site.skip(seconds, 1)
            self.absence = {name: absence + seconds for name, absence in self.absence.items()}
            wait_for_round(self.site)

    def reboot(self):
        """The host is off for a season or not at all, and may boot with a wrong date."""
        if not self.is_filled:
            self.check()
            self.site.power_off(self.node)
            self.site.age += self.random.choice([0, 120 * DAY])
            self.site.boot(self.node, error=self.random.choice([0, 100 * DAY, 3000 * DAY, self.site.error_of_1970]))
            self.site.correct_date(self.node)

    def toggle_filling(self):
        self.is_filled = not self.is_filled
        if self.is_filled:
            self.disk.fill()
            # The node measures the disk before it writes. The alert would not show that, as full queues raise it too.
            wait_for_round(self.site)
        else:
            self.disk.free()
            until(lambda: not self.is_full(), "the node notices the free space")

    def drain(self):
        self.check()
        if not self.is_filled and self.absence:
            self.resume(self.random.choice(sorted(self.absence)))

    def resume(self, name):
        with Flow(self.node, name) as flow:
            if not flow.session_present:
                self.on_ended(name)
                flow.subscribe(f"t/{name}", 1)
            wanted, lost = set(self.acknowledged.pop(name, [])), self.dropped.pop(name, 0)
            while len(wanted) > lost:
                message = flow.message(*flow.packet())
                flow.acknowledge(message)
                wanted.discard(int(message.payload))
            disconnect(flow)
        self.absence[name] = 0

    def on_ended(self, name):
        absence = self.absence.pop(name)
        assert absence > 30 * DAY, f"{name} ended after {absence / DAY} days"
        self.acknowledged.pop(name, None)
        self.dropped.pop(name, None)
        self.ended.add(name)

    def check(self):
        for name in self.absence.keys() - client_ids(self.node):
            self.on_ended(name)


def test_no_message_is_dropped_while_there_is_room_and_no_session_ends_early(new_site, seed):
    site = new_site("--refusal-delay", "0", sizes=(16, 1))
    site.volumes[0].size = 16 << 20
    model = Model(site, random.Random(seed))
    steps = [model.arrive, model.publish, model.wait, model.reboot, model.toggle_filling, model.drain]
    for step in model.random.choices(steps, [3, 8, 2, 2, 2, 1], k=scaled(40, full=150)):
        model.check()
        if not model.absence:
            if model.is_filled:
                model.toggle_filling()
            model.arrive()
        print(step.__name__, model.absence)
        step()
    if model.is_filled:
        model.toggle_filling()
    for name in sorted(model.absence):
        model.resume(name)


@pytest.mark.parametrize(("off", "error"), [(120 * DAY, 0), (0, 120 * DAY)], ids=["a season off", "a wrong date"])
def test_the_time_in_which_a_node_was_off_does_not_count_as_absence(new_site, off, error):
    site = new_site(sizes=(16, 1))
    node = site.start_alone()
    site.skip(40 * DAY)
    abandon(site, node, 1)
    site.power_off(node)
    site.age += off
    site.boot(node, error=error)
    site.skip(20 * DAY)
    wait_for_round(site)
    leave_session(node, "historian", "plant")
    offer(node, "plant", range(300), SIZE)
    wait_for_round(site)
    assert discarded(node, "queue_full") > 0 and "tool-0" in client_ids(node)
    site.skip(10 * DAY)
    until(lambda: offer(node, "plant", [0], SIZE) and "tool-0" not in client_ids(node), "the session ends on time")
