"""A shared subscription is a work queue: no job waits for an offline or revoked member while another is connected."""

import itertools
import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from playwright.sync_api import expect

import support.page
from support.aging import alert_kinds
from support.api import found
from support.console import FREE, metrics
from support.dunlin import BINARY, ENVIRONMENT, ROOT, scaled, unique, until
from support.durable import Flow
from support.failover import wait_for_copies
from support.measurements import record
from support.node_status import wait_for_links, wait_for_routes
from support.openapi import validate_response
from support.outage import send, wait_for_sessions
from support.page import MARKUP, address, column
from support.read_rules import WRITER, change
from support.tiers import full_only
from support.wire import DISCONNECT, PINGREQ, PINGRESP, PUBCOMP, PUBLISH, PUBREL, packet

browser, page = support.page.browser, support.page.page

# A deep queue is many times larger than the memory of an offline client's queue.
QUEUE_MEMORY = 4096
DEEP, JOB_BYTES = range(300), 500


class Worker(Flow):
    """One connection of a persistent member of the group `g`. Its jobs are the numbers that `send` publishes."""

    def __init__(self, node, stream, client_id=None, qos=1, **options):
        self.client_id = client_id or unique("worker")
        super().__init__(node, self.client_id, version=5, **options)
        self._early = []
        if stream and not self.session_present:
            self.subscribe(f"$share/g/data/{stream}", qos, self._early.append)

    def hold(self):
        """Returns the next message without acknowledging it."""
        return self.message(*self.packet())

    def take(self, count):
        """Receives messages and completes their deliveries. Returns their numbers."""
        messages, self._early = self._early, []
        unreleased = sum(message.qos == 2 for message in messages)
        while len(messages) < count or unreleased:
            try:
                kind, body = self.packet()
            except TimeoutError:
                raise AssertionError(f"{self.client_id} received only {len(messages)} of {count} messages") from None
            if kind == PUBREL:
                self.send(packet(PUBCOMP, body[:2]))
                unreleased -= 1
                continue
            messages.append(self.message(kind, body))
            self.acknowledge(messages[-1])
            unreleased += messages[-1].qos == 2
        return [int(message.payload) for message in messages]

    def expect_jobs(self, numbers):
        """Each arrives once. Jobs from different members have no defined order."""
        assert sorted(self.take(len(numbers))) == list(numbers)

    def expect_nothing(self):
        self.send(packet(PINGREQ))
        assert self.packet() == (PINGRESP, b"")

    def leave(self):
        self.send(packet(DISCONNECT))
        self.is_at_end()
        self.close()
        return self.client_id


def start(cluster, count, directory=None, flags=()):
    """Nodes have data directories and replicas only if `directory` is given."""
    nodes = []
    for number in range(count):
        data = ["--data", str(directory / f"data{number}"), "--queue-memory", str(QUEUE_MEMORY)] if directory else []
        nodes.append(cluster.node(join=nodes[:1], flags=[*data, "--drain-time", "0", *flags], ports=FREE))
    if directory and count > 1:
        wait_for_copies(nodes)
    wait_for_links(*nodes)
    return nodes


@pytest.fixture(scope="module")
def nodes(shared_cluster, tmp_path_factory):
    return start(shared_cluster, 3, tmp_path_factory.mktemp("queues"))


@pytest.fixture
def stream():
    return unique("jobs")


def group(node, stream):
    """The API's entry for the group, or an empty one."""
    return next((entry for entry in found(node, "groups")["groups"] if entry["filter"] == f"data/{stream}"), {})


def wait_for_group(node, stream, **fields):
    try:
        until(lambda: fields.items() <= group(node, stream).items(), f"the group has {fields}")
    except AssertionError as error:
        raise AssertionError(f"{error}; it has {group(node, stream)}") from None


def wait_for_age(node, stream, seconds):
    until(lambda: group(node, stream).get("oldest_message_age_seconds", 0) >= seconds, f"a job is {seconds} s old")


def queue_for_offline_members(nodes, stream, each, size=0):
    """Gives each node an offline member with `each` jobs. Returns their client IDs and all jobs."""
    members = [Worker(node, stream).leave() for node in nodes]
    wait_for_routes(*nodes)
    for index, node in enumerate(nodes):
        send(node, stream, range(index * each, (index + 1) * each), qos=1, size=size)
    return members, range(len(nodes) * each)


def expect_drained(worker, node, stream):
    wait_for_group(node, stream, queued_messages=0, inflight_messages=0)
    worker.expect_nothing()


@pytest.mark.parametrize("identity", ["old client ID", "new client ID"])
def test_the_only_connected_worker_gets_the_jobs_of_all_offline_workers(nodes, stream, identity):
    members, jobs = queue_for_offline_members(nodes, stream, 100, JOB_BYTES)
    with Worker(nodes[1], stream, members[0] if identity == "old client ID" else None) as worker:
        worker.expect_jobs(jobs)
        expect_drained(worker, nodes[1], stream)
    with Worker(nodes[2], stream, members[2]) as late:
        assert late.session_present
        late.expect_nothing()


def test_jobs_move_from_offline_workers_to_a_connected_worker_without_a_data_directory(cluster, stream):
    nodes = start(cluster, 2)
    _, jobs = queue_for_offline_members(nodes, stream, 50)
    with Worker(nodes[1], stream) as worker:
        worker.expect_jobs(jobs)
        expect_drained(worker, nodes[1], stream)


def test_the_jobs_of_an_unresponsive_worker_move_to_another_worker(nodes, stream):
    with Worker(nodes[1], stream) as survivor, Worker(nodes[0], stream, keep_alive=2, receive_maximum=5):
        wait_for_routes(*nodes)
        # The publisher's node prefers its own member, which never reads or writes again.
        send(nodes[0], stream, range(100), qos=1)
        survivor.expect_jobs(range(100))
        expect_drained(survivor, nodes[1], stream)


@pytest.mark.parametrize("count", [1, full_only(2)], ids=["same node", "another node"])
def test_the_jobs_of_a_revoked_member_move_while_it_is_connected(cluster, tmp_path, stream, count):
    def acl(*readers):
        return WRITER + "".join(f"clientid {reader}\ntopic read data/#\n" for reader in readers)

    rules = tmp_path / "acl"
    rules.write_text(acl("revoked", "permitted"))
    nodes = start(cluster, count, flags=["--acl-file", str(rules)])
    with Worker(nodes[0], stream, "revoked", receive_maximum=1) as revoked:
        send(nodes[0], stream, range(20), qos=1, client_id="writer")
        held = revoked.hold()
        with Worker(nodes[-1], stream, "permitted") as permitted:
            change(rules, acl("permitted"), *nodes)
            # The job in flight may move too.
            jobs = set()
            while not jobs >= set(range(1, 20)):
                jobs.update(permitted.take(1))
        revoked.acknowledge(held)
        revoked.expect_nothing()


@pytest.mark.parametrize("event", ["nothing", "kill", full_only("sigterm"), full_only("failover")])
def test_only_a_qos_2_delivery_that_has_begun_stays_with_its_client(cluster, tmp_path, stream, event):
    nodes = start(cluster, 2 if event == "failover" else 1, tmp_path)
    with Worker(nodes[0], stream, qos=2, receive_maximum=1) as first:
        send(nodes[0], stream, range(20))
        begun = first.hold()
    if event == "sigterm":
        assert nodes[0].terminate() == 0
    elif event != "nothing":
        nodes[0].kill()
    if event in ("kill", "sigterm"):
        nodes[0].start_anywhere()
    node = nodes[-1]
    if event == "failover":
        wait_for_sessions([node], offline=1)
    with Worker(node, stream, qos=2) as second:
        second.expect_jobs(range(1, 20))
        wait_for_group(node, stream, queued_messages=1, inflight_messages=0)
        with Worker(node, stream, first.client_id) as returned:
            assert returned.hold() == begun
            returned.acknowledge(begun)
            returned.send(packet(PUBCOMP, returned.answer(PUBREL)[1][:2]))
            expect_drained(returned, node, stream)
        second.expect_nothing()


def test_a_member_keeps_its_ordinary_messages_in_order(nodes, stream):
    own = unique("own")
    member = Worker(nodes[0], stream)
    member.subscribe(f"data/{own}", 1)
    member.leave()
    for first in range(0, len(DEEP), 30):
        send(nodes[0], stream, DEEP[first : first + 30], qos=1, size=JOB_BYTES)
        send(nodes[0], own, range(1000 + first, 1030 + first), qos=1, size=JOB_BYTES)
    with Worker(nodes[1], stream) as worker:
        worker.expect_jobs(DEEP)
        expect_drained(worker, nodes[1], stream)
    with Worker(nodes[0], stream, member.client_id) as returned:
        assert returned.take(len(DEEP)) == [1000 + number for number in DEEP]
        returned.expect_nothing()


@pytest.mark.parametrize(
    ("ending", "place"), [("expiry", 0), full_only("expiry", 1), full_only("clean start", 0), ("clean start", 1)]
)
def test_a_session_that_ends_hands_its_jobs_to_an_offline_member(nodes, stream, ending, place):
    heir = Worker(nodes[place], stream).leave()
    with Worker(nodes[0], stream, receive_maximum=1, expiry=1 if ending == "expiry" else 3600) as member:
        wait_for_group(nodes[0], stream, members_connected=1, members_offline=1)
        send(nodes[0], stream, DEEP, qos=1, size=JOB_BYTES)
        member.leave()
    if ending == "clean start":
        Worker(nodes[0], None, member.client_id, clean=True).leave()
    wait_for_group(nodes[0], stream, members_connected=0, members_offline=1, queued_messages=len(DEEP))
    with Worker(nodes[place], stream, heir) as worker:
        worker.expect_jobs(DEEP)
        expect_drained(worker, nodes[place], stream)


def test_a_clean_start_of_the_only_member_discards_the_jobs(nodes, stream):
    (member,), _ = queue_for_offline_members(nodes[:1], stream, len(DEEP), JOB_BYTES)
    wait_for_group(nodes[0], stream, queued_messages=len(DEEP))
    Worker(nodes[0], None, member, clean=True).leave()
    until(lambda: not group(nodes[0], stream), "the group is gone")
    with Worker(nodes[0], stream) as worker:
        send(nodes[0], stream, range(1000, 1001), qos=1)
        assert worker.take(1) == [1000]
        expect_drained(worker, nodes[0], stream)


@pytest.mark.parametrize("has_data", [True, full_only(False)])
def test_a_backlog_larger_than_the_workers_queue_is_not_dropped(cluster, tmp_path, stream, has_data):
    nodes = start(cluster, 3, tmp_path if has_data else None, ["--max-queued-messages", "50"])
    _, jobs = queue_for_offline_members(nodes, stream, 40)
    with Worker(nodes[0], stream, receive_maximum=1) as worker:
        held = worker.hold()
        # The worker stalls until every offline member has had time to give up its jobs.
        wait_for_age(nodes[0], stream, 4)
        worker.acknowledge(held)
        assert sorted([int(held.payload), *worker.take(len(jobs) - 1)]) == list(jobs)
        expect_drained(worker, nodes[0], stream)


@pytest.mark.parametrize("place", [0, 1], ids=["same node", "another node"])
def test_a_worker_that_new_jobs_keep_busy_also_gets_the_older_ones(nodes, stream, place):
    _, jobs = queue_for_offline_members(nodes[:1], stream, 100)
    waiting, numbers = set(jobs), itertools.count(len(jobs))
    with Worker(nodes[place], stream, receive_maximum=1) as worker, Flow(nodes[place], "", clean=True) as publisher:

        def add_job():
            publisher.publish(f"data/{stream}", str(next(numbers)).encode())

        def work():
            for _ in range(10):
                add_job()
                waiting.difference_update(worker.take(1))
            return not waiting

        for _ in range(50):
            add_job()
        until(work, "the offline member's jobs are done")


def test_a_job_withheld_in_a_worker_crash_loop_raises_an_alert_and_is_retried_after_another_job_succeeds(
    cluster, stream
):
    (node,) = start(cluster, 1)
    worker_id = Worker(node, stream).leave()
    send(node, stream, [0], qos=1)
    # The last of these connections waits for the first delay, and causes one of 20 s.
    for _ in range(4):
        with Worker(node, None, worker_id) as worker:
            assert worker.hold().payload == b"0"
    with Worker(node, None, worker_id) as worker:
        until(lambda: "jobs_withheld" in alert_kinds(node), "the withheld job is reported")
        send(node, stream, [1], qos=1)
        assert worker.take(1) == [1]
        worker.send(packet(PINGREQ))
        packets = dict([worker.packet(), worker.packet()])
        assert packets.keys() == {PUBLISH | 2, PINGRESP}
        worker.send(packet(PINGREQ))
        assert worker.packet() == (PINGRESP, b"")
        assert "jobs_withheld" not in alert_kinds(node)


@pytest.mark.full
def test_several_workers_share_a_backlog(nodes, stream):
    _, jobs = queue_for_offline_members(nodes, stream, 1000, JOB_BYTES)
    taken = []

    def work(node):
        with Worker(node, None) as worker:
            worker.subscribe(f"$share/g/data/{stream}", 1, lambda message: taken.append(int(message.payload)))

            def is_done():
                while (next_packet := worker.packet_within(0.05))[0] is not None:
                    message = worker.message(*next_packet)
                    taken.append(int(message.payload))
                    worker.acknowledge(message)
                return len(taken) >= len(jobs)

            until(is_done, "all jobs are done")

    with ThreadPoolExecutor() as pool:
        list(pool.map(work, nodes))
    assert sorted(taken) == list(jobs)


def test_the_api_sums_a_group_over_all_nodes_and_metrics_report_each_node(nodes, stream):
    def gauges(node):
        values, labels = metrics(node), f'group="g",filter="data/{stream}"'
        series = [f'members{{{labels},state="{state}"}}' for state in ("connected", "offline")]
        series += [f"{name}_messages{{{labels}}}" for name in ("queued", "inflight")]
        return [values[f"dunlin_share_group_{name}"] for name in series]

    queue_for_offline_members(nodes[:2], stream, 10)
    for node in nodes:
        wait_for_group(node, stream, members_connected=0, members_offline=2, queued_messages=20, inflight_messages=0)
    assert gauges(nodes[0]) == gauges(nodes[1]) == [0, 1, 10, 0]
    with Worker(nodes[2], stream, receive_maximum=3) as worker:
        held = [worker.hold() for _ in range(3)]
        wait_for_group(nodes[0], stream, members_connected=1, queued_messages=17, inflight_messages=3)
        connected, offline, _, in_flight = gauges(nodes[2])
        assert (connected, offline, in_flight) == (1, 0, 3)
        for message in held:
            worker.acknowledge(message)
        worker.take(17)
        wait_for_group(nodes[0], stream, queued_messages=0, inflight_messages=0, oldest_message_age_seconds=0)
        for name in ("b/2", "a/2", "b/1"):
            worker.subscribe(f"$share/{name}", 1)
        response = found(nodes[0], "groups")
    validate_response("GET", "/groups", 200, response)
    names = [(entry["group"], entry["filter"]) for entry in response["groups"]]
    assert names[:3] == [("a", "2"), ("b", "1"), ("b", "2")] and names == sorted(names)
    assert response["truncated"] is False


@pytest.mark.full
def test_a_node_reports_only_the_groups_with_the_most_queued_messages(cluster, stream):
    (node,) = start(cluster, 1)
    with Worker(node, None) as member:
        for number in range(1000):
            member.subscribe(f"$share/a{number}/idle", 1)
        queue_for_offline_members([node], stream, 1)
        response = found(node, "groups")
    assert response["truncated"] and len(response["groups"]) == 1000
    assert response["groups"][-1]["queued_messages"] == 1


def test_the_age_of_the_oldest_job_survives_a_restart(cluster, tmp_path, stream):
    (node,) = start(cluster, 1, tmp_path)
    queue_for_offline_members([node], stream, len(DEEP), JOB_BYTES)
    wait_for_age(node, stream, 3)
    node.kill()
    node.start_anywhere()
    values, labels = metrics(node), f'{{group="g",filter="data/{stream}"}}'
    assert values[f"dunlin_share_group_queued_messages{labels}"] == len(DEEP)
    # Stored times are rounded to seconds.
    assert values[f"dunlin_share_group_oldest_message_age_seconds{labels}"] >= 2


def test_the_console_shows_groups_only_while_there_are_some(cluster, page):
    (node,) = start(cluster, 1)
    table = page.get_by_role("table", name="Share groups")
    with page.expect_response("**/api/v1/groups*"):
        page.goto(address(node, "subscriptions"))
    expect(page.get_by_text("No subscriptions yet.")).to_be_visible()
    expect(page.get_by_role("heading", name="Share groups")).to_be_hidden()
    (member,), _ = queue_for_offline_members([node], MARKUP, 7)
    expect(table.get_by_role("cell")).to_contain_text(["g", f"data/{MARKUP}", "0", "1", "7", "0", " s"])
    table.get_by_role("link").first.click()
    expect(table).to_be_hidden()
    expect(column(page, "Client")).to_have_text([member])


def test_new_workers_drain_a_backlog_after_a_node_is_killed():
    command = [sys.executable, ROOT / "Benchmarks/work_queue.py", "--node", BINARY, "--json", "--timeout", 120]
    command += ["--gigabytes", scaled(0.003, 0.2), "--message-bytes", 10_000, "--memory-bound", "inf"]
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, env=ENVIRONMENT)
    assert done.returncode == 0, done.stdout + done.stderr
    results = json.loads(done.stdout)
    assert results["lost"] == 0 and sum(results["jobs_by_worker"]) >= results["jobs"]
    for node in results["nodes"].values():
        record("work_queue.extra_memory_mib", max(node.values()))
