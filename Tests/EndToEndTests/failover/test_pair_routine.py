"""Restarts and failovers of a pair change no retained value, drop no message and raise no false alert."""

import contextlib
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.aging import (
    HOUR,
    MINUTE,
    Site,
    alert_kinds,
    disconnect,
    end_session,
    expect_numbers,
    leave_session,
    put,
    receive,
    retained,
    wait_for_adoption,
)
from support.control_socket import query
from support.dunlin import Client, until
from support.durable import Flow
from support.full_disk import SmallDisk
from support.node_status import status
from support.outage import send
from support.tiers import full_only

pytestmark = pytest.mark.parametrize("network", [2], indirect=True)


@pytest.fixture
def site(cluster, network, tmp_path):
    return Site(cluster, network, tmp_path)


def test_a_message_that_waited_for_a_share_group_does_not_become_retained(site):
    a, b = site.start()
    topics = [f"plant/{number}" for number in range(8)]
    for topic in topics:
        put(a, topic, "idle", retain=True)
        leave_session(a, f"worker-{topic}", f"$share/g/{topic}")
        for archive in "xyz":
            leave_session(a, f"{archive}-{topic}", topic)
    for topic in topics:
        put(a, topic, "start")
    a.kill()
    wait_for_adoption(b)
    a.start()
    site.settle()
    for client in (f"{archive}-{topic}" for archive in "xyz" for topic in topics):
        with Flow(b, client) as flow:
            until(lambda: "start" in dict(receive(flow, b)).values(), "the archive has the message")
            disconnect(flow)
    site.skip(MINUTE, steps=MINUTE)
    assert retained(b) == dict.fromkeys(topics, "idle")


def test_a_queue_that_stays_full_is_logged_less_and_less_often(site):
    site.boxes[0].settings["max-queued-messages"] = 1
    box = site.start_alone()
    leave_session(box, "historian", "data")
    for _ in range(HOUR // MINUTE):
        put(box, "data", 1)
        site.skip(MINUTE, steps=1)
    # Each interval logs its first discard and a sum. The intervals double from a minute, so an hour begins about seven.
    assert 0 < box.log().count("discarded QoS") <= 14


def test_clean_sessions_with_wills_are_not_recorded_for_an_absent_member(site):
    a, b = site.start()
    leave_session(a, "tool", "command")
    site.power_off(b)
    wait_for_adoption(a)
    for number in range(20):
        with a.machine.inside(), Client(a, f"sensor-{number}", will={"topic": "state", "payload": "offline"}):
            pass
    end_session(a, "tool")
    assert a.terminate() == 0
    with contextlib.closing(sqlite3.connect(a.data / "dunlin.db")) as database:
        assert database.execute("SELECT count(*) FROM setting WHERE name LIKE 'ended/%'").fetchone() == (2,)


@pytest.fixture
def small_site(request, site):
    disks = [SmallDisk(box.data, f"size={getattr(request, 'param', 64)}m") for box in site.boxes]
    yield site
    for disk in disks:
        disk.unmount()


@pytest.mark.parametrize("small_site", [128], indirect=True)
def test_a_deleted_queue_makes_room_for_another_on_a_quiet_node(small_site):
    def is_full():
        return any("is full" in alert["message"] for alert in query(box, "alerts")["items"])

    box = small_site.start_alone()
    # A scrub applies the change log too, and is frequent only after a start.
    small_site.skip(10 * HOUR, steps=10)
    leave_session(box, "historian", "data/readings")
    leave_session(box, "archive", "data/images")
    send(box, "readings", range(64), 1, 500_000)
    send(box, "images", range(42), 1, 500_000)
    until(is_full, "the images leave no room for more readings")
    end_session(box, "archive")
    until(lambda: not is_full(), "there is room again")
    send(box, "readings", range(64, 65), 1)
    expect_numbers(box, "historian", range(65))


@contextlib.contextmanager
def publishing(node, topic, retain=False):
    """Publishes numbers until the block ends. Yields the list of those that were acknowledged."""
    acknowledged, is_over = [], threading.Event()

    def run():
        with Flow(node, "", clean=True) as flow:
            while not is_over.is_set():
                flow.publish(topic, str(len(acknowledged)).encode(), retain=retain)
                acknowledged.append(len(acknowledged))

    with ThreadPoolExecutor(1) as pool:
        task = pool.submit(run)
        try:
            yield acknowledged
        finally:
            is_over.set()
        task.result()


@pytest.mark.full
def test_a_survivor_that_stops_during_the_promotion_loses_nothing(site):
    a, b = site.start()
    for number in range(10):
        leave_session(a, f"panel-{number}", "data/#")
    send(a, "news", range(1500), 1, 200)
    a.kill()
    until(lambda: not status(b)["links"]["peers"] or status(b)["replicas"]["stand_ins"], "the promotion begins")
    assert b.terminate() == 0
    expect_numbers(b.start(), "panel-9", range(1500))


@pytest.mark.parametrize("shards", [4, full_only(2)])
def test_a_shared_backlog_is_not_stored_again_for_each_session(site, shards):
    for box in site.boxes:
        box.flags += ["--shards", str(shards)]
    a, b = site.start()
    for number in range(20):
        leave_session(a, f"panel-{number}", "data/#")
    send(a, "news", range(1500), 1, 1000)
    a.kill()
    until(lambda: status(b)["broker"]["queued_messages"] == 20 * 1500, "the queues are adopted")
    assert b.terminate() == 0
    with contextlib.closing(sqlite3.connect(b.data / "dunlin.db")) as database:
        assert 1500 <= database.execute("SELECT count(*) FROM message").fetchone()[0] <= 2 * 1500
    expect_numbers(b.start(), "panel-9", range(1500))


@pytest.mark.full
def test_planned_restarts_drop_nothing_from_a_deep_queue(small_site):
    for box in small_site.boxes:
        box.flags += ["--drain-time", "60"]
    a, b = small_site.start()
    leave_session(a, "historian", "data/#")
    count = 600
    send(a, "readings", range(count), 1, 20_000)
    for stopping, other in [(a, b), (b, a)]:
        small_site.settle()
        with publishing(other, "data/live") as acknowledged:
            assert stopping.terminate() == 0
            stopping.start()
            small_site.settle()
        count += len(acknowledged)
        assert "messages_dropped" not in alert_kinds(other)
    assert sum(status(box)["broker"]["queued_messages"] for box in (a, b)) == count


def test_a_failover_that_loses_no_messages_raises_no_link_dropped_alert(site):
    a, b = site.start()
    with contextlib.ExitStack() as valves:
        for number in range(4):
            valves.enter_context(publishing(b, f"plant/valve{number}", retain=True))
        for _ in range(2):
            leave_session(a, "meter", "command")
            a.kill()
            wait_for_adoption(b)
            a.start()
            site.settle()
    site.skip(HOUR, steps=6)
    site.settle()
    assert "link_dropped" not in alert_kinds(b)
